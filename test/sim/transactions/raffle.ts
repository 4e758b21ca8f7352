/** Draws from sets that are too large to be packed: alone, in transactions and in scripts. No ticket may win twice or stay behind. */
import type { Client } from '../client.ts'
import { type Calls, type Operation, oneOf, valuesOf } from './calls.ts'

const drums = ['drum:0', 'drum:1', 'drum:2']
const ticketsPerFill = 140
const script = `local first = redis.call('SPOP', KEYS[1], 1)[1]
  redis.call('SRANDMEMBER', KEYS[2], 2)
  return table.concat({first or '', unpack(redis.call('SPOP', KEYS[2], 2))}, ' ')`

export class Raffle {
  private readonly calls: Calls
  private readonly winners = new Set<string>()
  private tickets = 0

  constructor(calls: Calls) {
    this.calls = calls
  }

  async act(client: Client): Promise<void> {
    for (const ticket of await this.draw(client)) {
      if (!ticket) continue
      if (this.winners.has(ticket)) this.calls.violated(`SPOP returned ${ticket} twice`)
      this.winners.add(ticket)
    }
  }

  async finish(client: Client): Promise<void> {
    for (const drum of this.tickets === 0 ? [] : drums) {
      const outcome = await this.calls.one(client, ['SMEMBERS', drum])
      const left =
        outcome.kind === 'done' ? valuesOf(outcome.reply).filter(each => this.winners.has(each!)) : []
      if (left.length > 0) this.calls.violated(`SPOP returned ${left.join(' ')}, which ${drum} still has`)
    }
  }

  private async draw(client: Client): Promise<readonly (string | null | undefined)[]> {
    const [first, second] = [oneOf(client.random, drums), oneOf(client.random, drums)]
    const pop: Operation = ['SPOP', first, '2']
    const isLow = 2 * this.winners.size >= this.tickets
    if (isLow || client.random.next() < 0.5) {
      const fills = isLow ? drums.map(drum => this.fill(drum)) : []
      const { replies } = await this.calls.together(client, [
        ...fills,
        ['SRANDMEMBER', first],
        pop,
        ['SPOP', second, '3'],
      ])
      return replies.slice(-2).flatMap(valuesOf)
    }
    const isScript = client.random.next() < 0.5
    const outcome = await this.calls.one(client, isScript ? ['EVAL', script, '2', first, second] : pop)
    if (outcome.kind !== 'done') return []
    return isScript ? outcome.text!.split(' ') : valuesOf(outcome.reply)
  }

  private fill(drum: string): Operation {
    return ['SADD', drum, ...Array.from({ length: ticketsPerFill }, () => `t${this.tickets++}`)]
  }
}
