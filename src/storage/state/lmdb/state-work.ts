import { rm } from 'node:fs/promises'
import { RoundhouseError } from '../../../base/errors.ts'
import { type Environment, StateWorker } from './state-worker-port.ts'

/** The two workers of the state, and the work in progress that dropping a replica or closing the state must wait for. */
export class StateWork {
  failure: Error | null = null
  /** Writes checkpoints. */
  readonly writer: StateWorker
  /** Copies and installs, so that a large snapshot does not delay a checkpoint. */
  readonly bulk: StateWorker
  /** Resolves when leftover editions are dropped and their names can be reused. */
  swept: Promise<unknown> = Promise.resolve()
  /** Background work that must finish before a replica's databases are dropped. The promises never reject. */
  private readonly inProgress = new Map<number, Set<Promise<unknown>>>()
  /** File deletions that `close` waits for. */
  private readonly tasks = new Set<Promise<unknown>>()

  constructor(environment: Environment) {
    const onFatal = (reason: string) => this.fail(reason)
    this.writer = new StateWorker(environment, false, onFatal)
    this.bulk = new StateWorker(environment, true, onFatal)
    // A temporary store needs no throttle, because its caller paces the downloads.
    if (environment.isTemporary) this.bulk.stopThrottling()
  }

  fail(why: string): Error {
    this.failure ??= new RoundhouseError('STORAGE_FAILED', { what: 'state', why })
    return this.failure
  }

  async ready(): Promise<void> {
    if (this.failure !== null) throw this.failure
    await this.swept
    if (this.failure !== null) throw this.failure
  }

  async during<T>(replica: number, work: Promise<T>): Promise<T> {
    const works = this.inProgress.get(replica) ?? new Set()
    this.inProgress.set(replica, works)
    const settled = work.catch(() => undefined)
    works.add(settled)
    try {
      return await work
    } finally {
      works.delete(settled)
      if (works.size === 0) this.inProgress.delete(replica)
    }
  }

  async quiet(replica: number): Promise<void> {
    for (let works = this.inProgress.get(replica); works !== undefined; works = this.inProgress.get(replica))
      await Promise.all([...works])
  }

  removeLater(path: string): void {
    this.track(rm(path, { recursive: true, force: true }))
  }

  /** Tracks a deletion. If it fails, the next start deletes the leftovers. */
  track(work: Promise<unknown>): void {
    const track: Promise<unknown> = work.catch(() => undefined).then(() => this.tasks.delete(track))
    this.tasks.add(track)
  }

  async drain(): Promise<void> {
    await this.swept
    for (const replica of [...this.inProgress.keys()]) await this.quiet(replica)
    await Promise.all([...this.tasks])
  }

  async close(): Promise<void> {
    if (this.failure === null) {
      await this.writer.close()
      await this.bulk.close()
      this.failure = new RoundhouseError('STORAGE_FAILED', { what: 'state', why: 'it is closed' })
    }
  }
}
