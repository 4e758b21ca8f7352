/**
 * Transfers between accounts in different shards. Every account opens at zero and may be overdrawn, so every consistent
 * view has a total of zero: a read of all accounts, and a backup.
 */
import { type Client, textOf } from '../client.ts'
import { type Calls, type Operation, oneOf, valuesOf } from './calls.ts'

export const accounts = Array.from({ length: 6 }, (_, i) => `account:${i}`)

/**
 * It writes values that it has read, so a lost update or a torn read changes the total. It uses no command that a simulated
 * older release may lack (`Swarm.newCommand`), because a script on such a node rightly fails.
 */
const transferScript = `local from, to, amount = unpack(ARGV)
  redis.call('set', from, (redis.call('get', from) or 0) - amount)
  redis.call('set', to, (redis.call('get', to) or 0) + amount)
  return redis.call('incrby', ARGV[4], 1)`
const auditScript = `local total = 0
  for _, key in ipairs(ARGV) do total = total + (redis.call('get', key) or 0) end
  return tostring(total)`

export class Bank {
  private readonly calls: Calls
  private scripts = 0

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
    if (draw < 0.25) await this.transfer(client, from, to)
    else if (draw < 0.35) await this.transferByScript(client, from, to)
    // Scripts that start together at different nodes meet each other's locks, and then lock their keys in advance.
    else if (draw < 0.43) await Promise.all([0, 1, 2].map(() => this.transferByScript(client, from, to)))
    else if (draw < 0.6) await this.emptyInto(client, from, to)
    else if (draw < 0.68) await this.auditByScript(client)
    else await this.audit(client)
  }

  async finish(client: Client): Promise<void> {
    if (!(await this.audit(client)))
      this.calls.violated(`the accounts cannot be read at the end: ${client.lastFailure}`)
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
    if (kind === 'done') this.calls.cluster.coverage.see('transferApplied')
  }

  /** Declares none, one or both of the accounts. A counter of its own shows whether a retry ran it again. */
  private async transferByScript(client: Client, from: string, to: string): Promise<void> {
    const keys = [from, to].slice(0, client.random.below(3))
    const args = [from, to, String(1 + client.random.below(1_000)), `script:${this.scripts++}`]
    const outcome = await this.calls.one(client, [
      'EVAL',
      transferScript,
      String(keys.length),
      ...keys,
      ...args,
    ])
    if (outcome.kind === 'done' && outcome.text !== '1')
      this.calls.violated(`a script ran ${outcome.text} times`)
  }

  private async auditByScript(client: Client): Promise<void> {
    const outcome = await this.calls.one(client, ['EVAL_RO', auditScript, '0', ...accounts])
    if (outcome.kind === 'done') this.checkTotal('a script', [outcome.text])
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
