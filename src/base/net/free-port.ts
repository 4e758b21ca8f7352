import { createServer } from 'node:net'

/**
 * Returns `port` if it is free, or null if it is in use. Port 0 selects any free port. Another program may take the
 * port a moment later.
 */
export function freePort(port = 0): Promise<number | null> {
  return new Promise(resolve => {
    const probe = createServer()
    probe.once('error', () => resolve(null))
    probe.listen({ host: '127.0.0.1', port, exclusive: true }, () => {
      const found = (probe.address() as { port: number }).port
      probe.close(() => resolve(found))
    })
  })
}
