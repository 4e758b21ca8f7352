/**
 * Counters in two databases that often share a shard. They have the name of a register in database 0, so a call that reaches
 * the wrong database breaks the checks of both. Every acknowledged increment counts once, and no other one counts twice.
 */
import { type Client, inDatabase } from './client.ts'

const key = 'r0'

interface Counter {
  readonly database: number
  /** The increments that were sent and not rejected. */
  possible: number
  /** The highest value that a client has seen. */
  seen: number
  readonly returned: Set<number>
}

export class Databases {
  private readonly violated: (text: string) => void
  private readonly counters: readonly Counter[] = [1, 9].map(database => ({
    database,
    possible: 0,
    seen: 0,
    returned: new Set(),
  }))

  constructor(violated: (text: string) => void) {
    this.violated = violated
  }

  async act(client: Client): Promise<void> {
    const counter = this.counters[client.random.below(this.counters.length)]!
    const draw = client.random.next()
    if (draw < 0.5) await this.increment(client, counter)
    else if (draw < 0.8) await this.read(client, counter)
    // An expiring key gives the sweep work in this database.
    else
      await client.write(inDatabase(counter.database, 'SET'), [
        `short${client.random.below(4)}`,
        '1',
        'PX',
        '50',
      ])
  }

  async finish(client: Client): Promise<void> {
    for (const counter of this.counters)
      if (counter.possible > 0 && !(await this.read(client, counter)))
        this.violated(`database ${counter.database} cannot be read at the end: ${client.lastFailure}`)
  }

  private async increment(client: Client, counter: Counter): Promise<void> {
    const { database, seen, returned } = counter
    counter.possible++
    const outcome = await client.write(inDatabase(database, 'INCR'), [key])
    if (outcome.kind === 'rejected') counter.possible--
    if (outcome.kind !== 'done') return
    const value = Number(outcome.text)
    if (returned.has(value)) this.violated(`two increments in database ${database} returned ${value}`)
    returned.add(value)
    this.check(counter, value, seen + 1)
  }

  private async read(client: Client, counter: Counter): Promise<boolean> {
    const { database, seen } = counter
    const outcome = await client.read(inDatabase(database, 'GET'), [key])
    if (outcome.kind === 'done') this.check(counter, Number(outcome.text ?? 0), seen)
    return outcome.kind === 'done'
  }

  private check(counter: Counter, value: number, min: number): void {
    const { database, possible } = counter
    if (value >= min && value <= possible) counter.seen = Math.max(counter.seen, value)
    else this.violated(`the counter in database ${database} is ${value}, not from ${min} to ${possible}`)
  }
}
