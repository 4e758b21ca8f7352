/** What an operation works with: the cluster, its model, its clients, the subcommands and the saved files. */

import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Admin } from 'kafkajs'
import { exitCodes } from '../../src/tools/cli/core/shell.ts'
import type { Restriction } from '../../src/wire/auth/rules/rights.ts'
import { archiveSettings, type Moment } from './archive.ts'
import { inBucket, useBucket } from './bucket.ts'
import { Clients } from './clients.ts'
import type { Dice } from './dice.ts'
import { Fault, patienceMs } from './fault.ts'
import type { Copy, Model } from './model.ts'
import { observe } from './observe.ts'
import { forbiddenError, type Setup } from './setup.ts'
import { type Shape, Site } from './site.ts'
import { type Stream, streamNames } from './state.ts'
import { type Result, runSubcommand } from './subcommand.ts'

export interface Operation {
  /** How often it is chosen, relative to the others. */
  readonly weight: number
  /** Does the work and tells the model its effect. It returns at once if there is nothing to work on. */
  run(world: World, dice: Dice): Promise<void>
}

export interface CommandOptions {
  /** Matches the error with which the command may be rejected. */
  readonly mayFail?: RegExp | undefined
  /** Matches the error of a repetition whose earlier attempt has had the effect. */
  readonly ifRepeated?: RegExp
  /** Allows interrupting the command. It returns the command line that continues the work. */
  readonly resume?: (interrupted: Result) => string | Promise<string>
  readonly site?: Site
}

export interface Backup {
  /** The words that name it after `restore`. */
  readonly path: string
  readonly format: string
  readonly site: Site
  readonly copy: Copy
}

const stackTrace = /^\s+at .*:\d+:\d+\)?$|\\n\s+at .*:\d+:\d+/m
const interruptionChance = 0.4
/** Interruptions are spread over this time on a logarithmic scale, because subcommands take from 10 ms to seconds. */
const interruptMsMax = 400
const repeatMs = 100
const kafkaRetriesMax = 30

export class World {
  readonly clients = new Clients(
    () => this.site,
    fault => this.faults.push(fault),
  )
  readonly backups: Backup[] = []
  readonly moments: Moment[] = []
  /** The commands with `--at` that have succeeded. */
  rollForwards = 0
  /** Faults that were found beside the operation. */
  readonly faults: unknown[] = []
  interruptions = 0
  /** The generator of the current step's choices that do not belong to the operation. */
  dice!: Dice
  site!: Site
  readonly setup: Setup
  private readonly directory: string
  private readonly sites: Site[] = []
  private files = 0
  private readonly keyFile: string | null
  private releaseBucket: (() => Promise<void>) | undefined
  /** Adds a line to the description of the current step. */
  readonly note: (line: string) => void
  private readonly onLog: (line: string) => void

  constructor(setup: Setup, directory: string, note: (line: string) => void, onLog: (line: string) => void) {
    this.setup = setup
    this.directory = directory
    this.note = line => note(line.replaceAll(`${directory}/`, ''))
    this.onLog = onLog
    this.keyFile = setup.hasKey ? join(directory, 'backup.key') : null
    if (this.keyFile !== null) writeFileSync(this.keyFile, randomBytes(32).toString('hex'), { mode: 0o600 })
  }

  get model(): Model {
    return this.site.model
  }

  async startSite(given: Shape, hasArchive = true): Promise<Site> {
    if (this.setup.hasBucket) this.releaseBucket ??= await useBucket()
    const archive = hasArchive ? archiveSettings(this.newLocation('archive'), this.keyFile) : {}
    const settings = { ...given.settings, ...archive }
    const shape = { ...given, settings }
    this.note(`start a cluster: ${JSON.stringify(shape)}`)
    const site = new Site(shape, this.setup, this.newPath('cluster'), line => {
      this.onLog(line)
      if (stackTrace.test(line)) this.faults.push(new Fault('a node logged a stack trace', line))
    })
    this.sites.push(site)
    await site.start(shape.nodes)
    return site
  }

  newPath(kind: string): string {
    return join(this.directory, `${kind}${++this.files}`)
  }

  /** A directory or a prefix in the bucket. */
  newLocation(kind: string): string {
    return this.setup.hasBucket ? inBucket(this.newPath(kind)) : this.newPath(kind)
  }

  /** Picks a stream that existed when the step started. */
  someStream(dice: Dice): (Stream & { readonly name: string }) | undefined {
    const { streams } = this.model.state
    const name = dice.pickWhere(streamNames, each => streams.has(each))
    return name === undefined ? undefined : { name, ...streams.get(name)! }
  }

  /** Runs a subcommand as an operator would: again after an interruption or a temporary failure. */
  async run(
    commandLine: string,
    { mayFail, ifRepeated, resume, site = this.site }: CommandOptions = {},
  ): Promise<Result> {
    const deadline = performance.now() + patienceMs
    for (let [line, attempt] = [commandLine, 1]; ; attempt++) {
      const [isInterrupted, interruptMs] = [
        this.dice.chance(interruptionChance / attempt),
        interruptMsMax ** this.dice.next(),
      ]
      const isCutShort = resume !== undefined && isInterrupted
      const first = this.dice.pick(site.addresses)
      const args = line.split(' ').filter(each => each !== '')
      const result = await runSubcommand(
        args,
        [first, ...site.addresses],
        { ...site.loginOf('operator'), keyFile: this.keyFile ?? '' },
        isCutShort ? interruptMs : 2 * patienceMs,
      )
      const { status, text, wasInterrupted } = result
      const ending = `${wasInterrupted ? ' ^C' : ''}${status === 0 ? '' : ` (exit status ${status}: ${text.trim().split('\n').at(-1)})`}`
      this.note(`roundhouse ${args.join(' ')}${ending}`)
      if (status === exitCodes.done && args.includes('--at')) this.rollForwards++
      if (stackTrace.test(text)) throw new Fault('a subcommand printed a stack trace', text)
      if (wasInterrupted && !isCutShort) throw new Fault('a subcommand does not end', text)
      if (status === exitCodes.done) return result
      if (status === exitCodes.failed && attempt > 1 && ifRepeated?.test(text))
        return { ...result, status: 0 }
      if (status === exitCodes.failed && mayFail?.test(text)) return result
      const isTemporary = status === exitCodes.tryAgain && performance.now() < deadline
      const isStopped = wasInterrupted && status > 128
      if (!isStopped && !isTemporary) throw new Fault(`${args[0]} failed`, `exit status ${status}: ${text}`)
      if (wasInterrupted) this.interruptions++
      else await sleep(repeatMs)
      line = (await resume?.(result)) ?? line
    }
  }

  /** If the nodes forbid the operation, checks that they reject this subcommand, and returns true. */
  async isForbidden(restriction: Restriction, line: string): Promise<boolean> {
    if (!this.setup.forbidden.includes(restriction)) return false
    const { status } = await this.run(line, { mayFail: forbiddenError })
    if (status === exitCodes.done) throw new Fault('a forbidden operation succeeds', line)
    return true
  }

  /** Calls Kafka's admin API. */
  async kafka<Method extends Exclude<keyof Admin, 'events'>>(
    method: Method,
    argument: Parameters<Admin[Method]>[0],
  ): Promise<unknown> {
    this.note(`Kafka ${method} ${JSON.stringify(argument)}`)
    const admin = this.site.kafka(kafkaRetriesMax, 'operator').admin()
    try {
      await admin.connect()
      // This method does not load the metadata that it needs.
      if (method === 'deleteTopicRecords')
        await admin.fetchTopicOffsets((argument as { topic: string }).topic)
      return await (admin[method] as (argument: unknown) => Promise<unknown>)(argument)
    } catch (error) {
      throw new Fault(`Kafka's ${method} failed`, `${(error as Error).message} ${JSON.stringify(error)}`)
    } finally {
      await admin.disconnect()
    }
  }

  /** Pauses the clients while `work` runs. */
  async withoutClients(work: () => Promise<void>): Promise<void> {
    const wereRunning = this.clients.areRunning
    await this.clients.stop()
    await work()
    if (wereRunning) this.clients.start(this.dice)
  }

  /** Compares the cluster with a model. With the cluster's own model, this ends a step. */
  check(model = this.model, site = this.site): Promise<void> {
    return this.withoutClients(async () => {
      if (this.faults.length === 0) model.check(await observe(site))
      if (this.faults.length > 0) throw this.faults[0]
    })
  }

  async stop(): Promise<void> {
    await Promise.all([this.clients.stop(), ...this.sites.map(site => site.stop())])
    await this.releaseBucket?.()
  }
}
