/**
 * Verifies passwords one at a time on a dedicated thread, because Node.js's asynchronous scrypt shares its threads with disk
 * I/O. Addresses take turns, and so do the user names of one address, so wrong passwords delay mainly their own user at their
 * own address. Identical logins share one computation. HTTP sends the password with every request, so a keyed hash of each
 * verified password is cached.
 *
 * Failed attempts never lock an account.
 */
import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto'
import { Worker } from 'node:worker_threads'
import { LRUCache } from 'lru-cache'
import { RoundhouseError } from '../../base/errors.ts'
import { newHash, type PasswordHash, type Users } from './rules/users.ts'

export const passwordLimits = {
  /** Different passwords that may wait for one user name at one address. */
  waitingMax: 16,
  /** User names that may wait at one address. */
  namesMax: 256,
  /** Beyond this total, only addresses with no waiting login are admitted. */
  totalMax: 16_384,
  addressesMax: 1_024,
  rememberedMax: 10_000,
  passwordBytesMax: 1_024,
} as const

const hashBytes = 32
const script = `
const { parentPort } = require('node:worker_threads')
const { scryptSync } = require('node:crypto')
parentPort.on('message', ({ password, salt, N, r, p }) =>
  parentPort.postMessage(scryptSync(password, salt, ${hashBytes}, { N, r, p, maxmem: 256 * N * r })))
`

interface Guess {
  readonly password: string
  readonly of: PasswordHash
  readonly resolve: (isGood: boolean) => void
  readonly reject: (error: unknown) => void
}

/** Unknown users are checked against this hash, so that timing does not reveal which names exist. */
const dummyHash: PasswordHash = { ...newHash, salt: 'AAAAAAAAAAAAAAAAAAAAAA', hash: 'A'.repeat(43) }

export class Passwords {
  private users: Users
  private readonly key = randomBytes(32)
  /** The stored hash that each verified login matched. */
  private readonly remembered = new LRUCache<string, string>({ max: passwordLimits.rememberedMax })
  /** Checks that are waiting or running, by login and stored hashes. */
  private readonly pending = new Map<string, Promise<string | null>>()
  /** By address, then by user name. Both maps are in turn order. */
  private readonly waiting = new Map<string, Map<string, Guess[]>>()
  private worker: Worker | null = null
  private current: Guess | null = null

  constructor(users: Users) {
    this.users = users
  }

  has(user: string): boolean {
    return this.users.has(user)
  }

  change(users: Users): void {
    this.users = users
  }

  /**
   * Returns the `hash` of the user's password that matches, or null. Returns a promise if a hash must be computed, which
   * rejects with OVERLOADED if too many logins are waiting.
   */
  check(user: string, password: string, address: string): string | null | Promise<string | null> {
    if (Buffer.byteLength(password) > passwordLimits.passwordBytesMax) return null
    const mark = createHmac('sha256', this.key)
      .update(JSON.stringify([user, password]))
      .digest('base64')
    const remembered = this.ifCurrent(user, this.remembered.get(mark))
    if (remembered !== null) return remembered
    const stored = this.users.get(user) ?? [dummyHash]
    const key = [mark, ...stored.map(({ hash }) => hash)].join()
    const shared = this.pending.get(key)
    if (shared !== undefined) return shared
    // A name of any length may arrive here; valid ones are shorter than this.
    const name = user.slice(0, 65)
    const error = this.overloadOf(address, name)
    if (error !== null) return Promise.reject(error)
    const compute = async () => {
      for (const each of stored.toReversed()) {
        if (!(await this.enqueue(address, name, password, each))) continue
        this.remembered.set(mark, each.hash)
        // The users file may have been reloaded in the meantime.
        return this.ifCurrent(user, each.hash)
      }
      return null
    }
    const result = compute().finally(() => this.pending.delete(key))
    this.pending.set(key, result)
    return result
  }

  private ifCurrent(user: string, hash: string | undefined): string | null {
    return this.users.get(user)?.find(each => each.hash === hash)?.hash ?? null
  }

  close(): void {
    void this.worker?.terminate()
    this.fail(new RoundhouseError('SHUTTING_DOWN', {}))
  }

  private overloadOf(address: string, user: string): RoundhouseError | null {
    const { waitingMax, namesMax, totalMax, addressesMax } = passwordLimits
    const overLimit = (count: number, max: number, what: string) =>
      count < max ? null : new RoundhouseError('OVERLOADED', { what, max })
    const names = this.waiting.get(address)
    if (names === undefined)
      return overLimit(this.waiting.size, addressesMax, 'addresses with waiting logins')
    const guesses = names.get(user)
    const own =
      guesses === undefined
        ? overLimit(names.size, namesMax, 'users with waiting logins from this address')
        : overLimit(guesses.length, waitingMax, 'waiting logins for this user')
    return own ?? overLimit(this.pending.size, totalMax, 'waiting logins')
  }

  private enqueue(address: string, user: string, password: string, of: PasswordHash): Promise<boolean> {
    const names = this.waiting.get(address) ?? new Map<string, Guess[]>()
    this.waiting.set(address, names)
    return new Promise((resolve, reject) => {
      names.set(user, [...(names.get(user) ?? []), { password, of, resolve, reject }])
      this.next()
    })
  }

  private next(): void {
    const [turn] = this.waiting
    if (this.current !== null || turn === undefined) return
    const [address, names] = turn
    const [user, guesses] = names.entries().next().value!
    this.current = guesses.shift()!
    // The user name and the address both move to the back of their queues.
    names.delete(user)
    if (guesses.length > 0) names.set(user, guesses)
    this.waiting.delete(address)
    if (names.size > 0) this.waiting.set(address, names)
    const { password, of } = this.current
    const { costLog2, blockSize: r, parallelism: p, salt } = of
    this.worker ??= this.start()
    this.worker.postMessage({ password, salt: Buffer.from(salt, 'base64url'), N: 2 ** costLog2, r, p })
  }

  private start(): Worker {
    const worker = new Worker(script, { eval: true, execArgv: [], env: {} })
    worker.unref()
    worker.on('message', (hash: Uint8Array) => {
      if (this.current === null) return
      const { of, resolve } = this.current
      this.current = null
      const wanted = Buffer.from(of.hash, 'base64url')
      resolve(wanted.length === hashBytes && timingSafeEqual(hash, wanted))
      this.next()
    })
    worker.on('error', error => {
      this.worker = null
      this.fail(error)
    })
    return worker
  }

  private fail(error: unknown): void {
    const all = [this.current, ...[...this.waiting.values()].flatMap(names => [...names.values()].flat())]
    this.current = null
    this.waiting.clear()
    for (const each of all) each?.reject(error)
  }
}
