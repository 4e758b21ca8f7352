import { createServer } from 'node:net'

/** `port`, or any that is free; null: somebody listens there. Another program may take it a moment later. */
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
