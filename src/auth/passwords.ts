/**
 * Checks passwords without slowing anybody else: one hash at a time on a thread of its own (scrypt as Node.js offers it
 * shares its threads with the disk), and callers' addresses take turns, so guessing delays only the guesser. HTTP sends the
 * password with each request: a good one is remembered by a keyed hash until the users change.
 */
import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto'
import { Worker } from 'node:worker_threads'
import { RoundhouseError } from '../errors.ts'
import { newHash, type PasswordHash } from './rules/users.ts'

export const passwordLimits = {
  /** Of one address, and addresses, that wait for a hash. */
  waitingMax: 16,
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

/** Takes as long as a user's, so that the time does not reveal which names exist. */
const nobody: PasswordHash = { ...newHash, salt: 'AAAAAAAAAAAAAAAAAAAAAA', hash: 'A'.repeat(43) }

export class Passwords {
  private users: ReadonlyMap<string, PasswordHash>
  private readonly key = randomBytes(32)
  private remembered = new Set<string>()
  private readonly waiting = new Map<string, Guess[]>()
  private worker: Worker | null = null
  private current: Guess | null = null

  constructor(users: ReadonlyMap<string, PasswordHash>) {
    this.users = users
  }

  has(user: string): boolean {
    return this.users.has(user)
  }

  /** What is remembered was good for the old ones. */
  change(users: ReadonlyMap<string, PasswordHash>): void {
    this.users = users
    this.remembered = new Set()
  }

  /** A promise where it takes a while. Throws, or rejects with, OVERLOADED. `address`: who asks. */
  check(user: string, password: string, address: string): boolean | Promise<boolean> {
    if (Buffer.byteLength(password) > passwordLimits.passwordBytesMax) return false
    const mark = createHmac('sha256', this.key).update(`${user}\0${password}`).digest('base64')
    if (this.remembered.has(mark)) return true
    const { users, remembered } = this
    const known = users.get(user)
    return this.enqueue(address, password, known ?? nobody).then(isGood => {
      if (!isGood || known === undefined) return false
      if (remembered.size < passwordLimits.rememberedMax) remembered.add(mark)
      // The users may have changed meanwhile.
      return this.users.get(user)?.hash === known.hash
    })
  }

  close(): void {
    void this.worker?.terminate()
    this.fail(new RoundhouseError('SHUTTING_DOWN', {}))
  }

  private enqueue(address: string, password: string, of: PasswordHash): Promise<boolean> {
    const own = this.waiting.get(address) ?? []
    const { waitingMax, addressesMax } = passwordLimits
    if (own.length >= waitingMax || this.waiting.size >= addressesMax)
      return Promise.reject(new RoundhouseError('OVERLOADED', { what: 'logins that wait', max: waitingMax }))
    return new Promise((resolve, reject) => {
      this.waiting.set(address, own)
      own.push({ password, of, resolve, reject })
      this.next()
    })
  }

  private next(): void {
    const [turn] = this.waiting
    if (this.current !== null || turn === undefined) return
    const [address, guesses] = turn
    this.current = guesses.shift()!
    this.waiting.delete(address)
    // Behind all others.
    if (guesses.length > 0) this.waiting.set(address, guesses)
    const { password, of } = this.current
    const { costLog2, blockSize: r, parallelism: p, salt } = of
    this.worker ??= this.start()
    this.worker.postMessage({ password, salt: Buffer.from(salt, 'base64url'), N: 2 ** costLog2, r, p })
  }

  private start(): Worker {
    const worker = new Worker(script, { eval: true, execArgv: [], env: {} })
    worker.unref()
    worker.on('message', (hash: Uint8Array) => {
      const { of, resolve } = this.current!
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
    const all = [this.current, ...[...this.waiting.values()].flat()]
    this.current = null
    this.waiting.clear()
    for (const each of all) each?.reject(error)
  }
}
