import { createServer, type Server } from 'node:net'

/** The first of five consecutive free ports. */
export async function basePort(): Promise<number> {
  const taken = (port: number) =>
    new Promise<Server | null>(done => {
      const server = createServer()
      server.once('error', () => done(null))
      server.listen(port, '127.0.0.1', () => done(server))
    })
  // Stay below the ephemeral port range.
  for (let base = 10_000 + (process.pid % 2_000) * 10; ; base += 10) {
    const servers = await Promise.all([0, 1, 2, 3, 4].map(index => taken(base + index)))
    for (const server of servers)
      await new Promise(done => (server === null ? done(null) : server.close(done)))
    if (servers.every(server => server !== null)) return base
  }
}
