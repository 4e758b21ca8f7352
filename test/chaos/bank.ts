/**
 * Transfers between accounts in all shards, under the same faults, through the TypeScript client. Every read of all
 * accounts must find the same total. Each transfer also counts itself, so one that is lost or applied twice shows.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { isErrorCode, kindOf } from '../../src/base/errors.ts'
import type { Random } from '../../src/base/lib/prng.ts'
import { CallError, type Client, connect } from '../../src/client/entry.ts'
import { requestOf } from '../support/cluster-client.ts'
import type { Member, Members, Target } from './members.ts'

const accounts = Array.from({ length: 100 }, (_, i) => `account:${i}`)
const openingBalance = 100
const total = accounts.length * openingBalance
const tellers = 4
const transferPauseMs = 80
const auditPauseMs = 300
const callMsMax = 10_000
/** The wait for a lock continues past its limit, so that the report says by how much it was missed. */
const unlockTimeoutMs = 60_000
/** The transfers in flight when their coordinator is killed. */
const orphanedTransfers = 30
/** No lock may outlive a coordinator that is killed in a healthy cluster by more than this. */
const orphanedMsMax = 5_000
/** Further errors add no information. */
const violationsMax = 20

interface Teller {
  readonly counter: string
  acknowledged: number
  unknown: number
}

export class Bank {
  readonly violations: string[] = []
  readonly counts = { transfers: 0, unknown: 0, audits: 0, longestLockMs: 0 }
  private readonly random: Random
  private readonly client: Client
  /** No lock may outlive the recovery from a fault by more than this. */
  private readonly lockMsMax: number
  private readonly tellers: Teller[] = Array.from({ length: tellers }, (_, i) => ({
    counter: `transfers:${i}`,
    acknowledged: 0,
    unknown: 0,
  }))
  private isStopping = false
  private isPaused = false
  private running: Promise<unknown> = Promise.resolve()

  private constructor(random: Random, client: Client, lockMsMax: number) {
    this.lockMsMax = lockMsMax
    this.random = random
    this.client = client
  }

  /** Opens the accounts and starts the transfers and audits. */
  static async start({ addresses, secured }: Target, random: Random, lockMsMax = 5_000): Promise<Bank> {
    const client = await connect({ addresses, timeout: callMsMax, ...secured?.login })
    const bank = new Bank(random, client, lockMsMax)
    try {
      await client.mset(Object.fromEntries(accounts.map(account => [account, openingBalance])))
    } catch (error) {
      await bank.close()
      throw error
    }
    bank.running = Promise.all([
      ...bank.tellers.map(teller => bank.repeat(transferPauseMs, () => bank.transfer(teller))),
      bank.repeat(auditPauseMs, () => bank.audit()),
    ])
    return bank
  }

  close(): Promise<void> {
    this.isStopping = true
    return this.client.destroy()
  }

  /**
   * Writes to every account, which waits for its lock. Call it when every shard has a quorum. No transfer or audit starts
   * meanwhile, so only the transactions that have already started can hold one.
   */
  async awaitUnlocked(after: string, msMax = this.lockMsMax): Promise<void> {
    const sinceMs = performance.now()
    const patient = this.client.with({ timeout: unlockTimeoutMs })
    const write = (account: string): Promise<unknown> =>
      // Plain writes keep their order, and so go one at a time while the client avoids their leader. That time is not a lock's.
      patient.atomic([['INCRBY', account, 0]]).catch(async error => {
        // Gossip can report a full disk only after the fault has ended, and the shard then rejects writes until the next report.
        const isFull = error instanceof CallError && error.code === 'DISK_FULL'
        if (!isFull || performance.now() - sinceMs > msMax) throw error
        await sleep(transferPauseMs)
        return write(account)
      })
    this.isPaused = true
    try {
      await Promise.all(accounts.map(write))
    } catch (error) {
      this.error(`an account cannot be written after ${after}: ${(error as Error).message}`)
    }
    this.isPaused = false
    const lockedMs = Math.round(performance.now() - sinceMs)
    this.counts.longestLockMs = Math.max(this.counts.longestLockMs, lockedMs)
    if (lockedMs > msMax) this.error(`a write to an account still waited ${lockedMs} ms after ${after}`)
  }

  /**
   * Kills a node in the middle of transfers that it coordinates, and keeps it down until their locks are gone. The
   * transfers have no session and are not retried, so only the participants can end them.
   */
  async killCoordinator(members: Members, victim: Member): Promise<void> {
    const stream = members.client.stream(victim.process.address)
    const transfer = () => {
      const [from, to] = this.twoAccounts()
      const args = ['DECRBY', '2', from, '1', 'INCRBY', '2', to, '1']
      stream.write(requestOf({ command: 'ATOMIC', key: from, args }))
    }
    // Each response starts another transfer, so after a while they are at all stages.
    const isBusy = new Promise<void>((resolve, reject) => {
      let responses = 0
      stream.on('data', () => {
        if (++responses === 3 * orphanedTransfers) resolve()
        transfer()
      })
      stream.on('error', reject)
    })
    try {
      for (let i = 0; i < orphanedTransfers; i++) transfer()
      await isBusy
      await members.down(victim, 'kill')
      await this.awaitUnlocked(`${victim.id} was killed`, orphanedMsMax)
    } finally {
      stream.cancel()
      members.up(victim)
    }
  }

  /** Ends the load and makes the final checks. */
  async finish(): Promise<void> {
    this.isStopping = true
    await this.running
    if (this.counts.transfers === 0 || this.counts.audits === 0)
      this.error(`only ${this.counts.transfers} transfers and ${this.counts.audits} audits succeeded`)
    await this.audit()
    for (const { counter, acknowledged, unknown } of this.tellers) {
      const applied = Number(await this.client.get(counter))
      if (applied < acknowledged || applied > acknowledged + unknown)
        this.error(
          `${counter} is ${applied} after ${acknowledged} acknowledged and ${unknown} unknown transfers`,
        )
    }
  }

  private async repeat(pauseMs: number, work: () => Promise<void>): Promise<void> {
    while (!this.isStopping) {
      if (!this.isPaused)
        await work().catch((error: Error) => {
          if (!isCausedByFault(error)) this.error(`a transaction failed: ${error.message}`)
        })
      await sleep(pauseMs)
    }
  }

  private async transfer(teller: Teller): Promise<void> {
    const [from, to] = this.twoAccounts()
    const amount = 1 + this.random.below(10)
    try {
      if (this.random.next() < 0.5)
        await this.client.atomic([
          ['DECRBY', from, amount],
          ['INCRBY', to, amount],
          ['INCR', teller.counter],
        ])
      else
        await this.client.transaction(
          async tx => {
            const [source, target] = await Promise.all([tx.get(from), tx.get(to)])
            tx.mset({ [from]: Number(source) - amount, [to]: Number(target) + amount })
            tx.incr(teller.counter)
          },
          { timeout: callMsMax },
        )
      teller.acknowledged++
      this.counts.transfers++
    } catch (error) {
      if (error instanceof CallError && error.outcome !== 'refused') {
        teller.unknown++
        this.counts.unknown++
      }
      throw error
    }
  }

  private async audit(): Promise<void> {
    const isPlain = this.random.next() < 0.7
    const balances = isPlain
      ? await this.client.mget(accounts[0]!, ...accounts.slice(1))
      : (await this.client.atomic(accounts.map(account => ['GET', account]))).replies
    const sum = balances.reduce<number>((sum, balance) => sum + Number(balance), 0)
    this.counts.audits++
    if (sum !== total)
      this.error(`${isPlain ? 'MGET' : 'ATOMIC'} found a total of ${sum} instead of ${total}`)
  }

  private twoAccounts(): [string, string] {
    const from = this.random.below(accounts.length)
    const to = (from + 1 + this.random.below(accounts.length - 1)) % accounts.length
    return [accounts[from]!, accounts[to]!]
  }

  private error(text: string): void {
    if (this.violations.length < violationsMax) this.violations.push(text)
  }
}

function isCausedByFault(error: Error): boolean {
  if (!(error instanceof CallError) || error.code === 'LOCKED') return false
  if (!isErrorCode(error.code)) return error.code === 'TRANSACTION_CONFLICT' || error.code === 'CLOSED'
  return !['invalid', 'precondition'].includes(kindOf(error.code))
}
