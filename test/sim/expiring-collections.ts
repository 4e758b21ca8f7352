/** Collections that get an expiry while they are small, and then outgrow their header row. No write of an element changes it. */
import { packedLimits } from '../../src/core/keyspace/limits.ts'
import type { Client } from './client.ts'

/** No run reaches this time. */
const expiresAtMs = '4000000000000'

const adders: readonly (readonly [command: string, argsOf: (element: string) => string[]])[] = [
  ['SADD', element => [element]],
  ['RPUSH', element => [element]],
  ['HSET', element => [element, 'v']],
  ['ZADD', element => ['1', element]],
]

export class ExpiringCollections {
  private readonly violated: (text: string) => void
  private created = 0

  constructor(violated: (text: string) => void) {
    this.violated = violated
  }

  async act(client: Client): Promise<void> {
    const key = `grown${this.created++}`
    const [command, argsOf] = adders[client.random.below(adders.length)]!
    if ((await client.write(command, [key, ...argsOf('first')])).kind !== 'done') return
    if ((await client.write('PEXPIREAT', [key, expiresAtMs])).kind !== 'done') return
    const more = Array.from(
      { length: 1 + client.random.below(2 * packedLimits.elementsMax) },
      (_, i) => `e${i}`,
    )
    await client.write(command, [key, ...more.flatMap(argsOf)])
    const outcome = await client.read('PEXPIRETIME', [key])
    if (outcome.kind === 'done' && outcome.text !== expiresAtMs)
      this.violated(`${key} expires at ${outcome.text} after ${command}, and not at ${expiresAtMs}`)
    await client.write('DEL', [key])
  }
}
