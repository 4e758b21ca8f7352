/**
 * Transfers between accounts in different shards. Every account opens at zero and may be overdrawn, so every consistent
 * view has a total of zero: a read of all accounts, and a backup.
 */
import { type Client, textOf } from '../client.ts'
import { type Calls, type Operation, oneOf, valuesOf } from './calls.ts'

export const accounts = Array.from({ length: 6 }, (_, i) => `account:${i}`)

export class Bank {
  private readonly calls: Calls

  constructor(calls: Calls) {
    this.calls = calls
  }

  async act(client: Client): Promise<void> {
    const { random } = client
    const draw = random.next()
    const from = oneOf(random, accounts)
    const to = oneOf(
      random,
      accounts.filter(each => each !== from),
    )
    if (draw < 0.35) await this.transfer(client, from, to)
    else if (draw < 0.6) await this.emptyInto(client, from, to)
    else await this.audit(client)
  }

  async finish(client: Client): Promise<void> {
    if (!(await this.audit(client)))
      this.calls.violated(`the accounts cannot be read at the end: ${client.lastTrouble}`)
  }

  /** `balances` has null for a missing account. */
  checkTotal(view: string, balances: readonly (string | null)[]): void {
    const total = balances.reduce((sum, balance) => sum + Number(balance), 0)
    if (total !== 0)
      this.calls.violated(`${view} has a total of ${total} instead of 0: ${balances.map(String).join(' ')}`)
  }

  async transfer(client: Client, from: string, to: string): Promise<void> {
    const amount = String(1 + client.random.below(1_000))
    const { kind } = await this.calls.together(client, [
      ['DECRBY', from, amount],
      ['INCRBY', to, amount],
    ])
    if (kind === 'done') this.calls.cluster.sightings.see('transferApplied')
  }

  /** Reads one balance and moves all of it, so that accounts also disappear and reappear. */
  private async emptyInto(client: Client, from: string, to: string): Promise<void> {
    const guard = await this.calls.guardOf(client, from)
    const balance = guard && (await this.calls.one(client, ['GET', from]))
    if (balance?.kind !== 'done') return
    await this.calls.together(client, [guard!, ['DEL', from], ['INCRBY', to, balance.text ?? '0']], {
      expected: ['CONDITION_NOT_MET'],
    })
  }

  private async audit(client: Client): Promise<boolean> {
    if (client.random.next() < 0.6) {
      const outcome = await this.calls.one(client, ['MGET', ...accounts])
      if (outcome.kind === 'done') this.checkTotal('MGET', valuesOf(outcome.reply))
      return outcome.kind === 'done'
    }
    const { kind, replies } = await this.calls.together(
      client,
      accounts.map((account): Operation => ['GET', account]),
    )
    if (kind === 'done') this.checkTotal('a transaction', replies.map(textOf))
    return kind === 'done'
  }
}
