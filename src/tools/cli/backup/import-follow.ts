/** `import URL` with --follow, --finish or --compare, for any source. */

import { setMaxListeners } from 'node:events'
import { keyDifferences } from '../../../backup/import/compare.ts'
import { isDenied } from '../../../backup/import/denied.ts'
import {
  isSameSource,
  ledgerFor,
  otherServerError,
  unfinishedText,
  urlOf,
} from '../../../backup/import/follow/continuation.ts'
import type { Destination } from '../../../backup/import/follow/copy-keys.ts'
import { isReserved, Ledger, ledgerDatabase } from '../../../backup/import/follow/ledger.ts'
import type { VanishedRule } from '../../../backup/import/follow/vanished.ts'
import { RedisKeys } from '../../../backup/import/redis/keys.ts'
import { selectedKeys } from '../../../backup/import/selected.ts'
import type { Difference, KeyReader, Source } from '../../../backup/import/source.ts'
import { type Choice, Filter } from '../../../backup/restore/filter.ts'
import type { Existing } from '../../../backup/restore/key-writer.ts'
import { jsonOf } from '../../../base/api/json/bytes.ts'
import { slotCount } from '../../../base/api/slot.ts'
import { hasCode, importError, isTransient, RemoteError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { amount, listText } from '../../../base/lib/plural.ts'
import { splitAddress } from '../../../base/net/address.ts'
import type { Page } from '../../../client/commands/reply.ts'
import { fetchStatus } from '../core/calls.ts'
import { type Nodes, withNodes } from '../core/connection.ts'
import { isJson, printJson, printResult, quoted } from '../core/print.ts'
import { shellError } from '../core/remote-error.ts'
import { exitCodeOf, exitCodes, type Input, type Shell, UsageError } from '../core/shell.ts'
import {
  abortOf,
  Driver,
  isComplete,
  leftOutJson,
  logTo,
  type Omissions,
  omissionsText,
  retryOf,
  statusEveryMs,
} from './copy-driver.ts'
import { previewOf } from './dry-run.ts'
import { evictionGuardOf, guardedTarget } from './evictions.ts'
import { requestFinish, serveFinish } from './import-finish.ts'
import { type Unmatched, unmatchedText } from './matches.ts'
import { choiceOf } from './selection.ts'
import { keepHeapSmall } from './small-heap.ts'
import { targetOf } from './write-target.ts'

/** The default of --timeout. */
export const stepMs = 60_000

const follows = ({ options }: Input) => options.follow === true && options['dry-run'] !== true

export interface SourceContext {
  /** The destination. */
  readonly nodes: Nodes
  /** Aborts when the command is interrupted. With --follow it drains instead, unless its caller is gone. */
  readonly signal: AbortSignal
  readonly filter: Filter
  ledgerOf(name: string): Ledger
  log(line: string): void
}

interface Selection {
  readonly filter: Filter
  /** Call it after the source was read. */
  unmatched(): Promise<Unmatched[]>
  skipKeys(): void
}

/** Returns the exit status. Without --follow or --compare, it copies once. `continued` is the name from --continue. */
export async function followOrCompare(
  input: Input,
  shell: Shell,
  sourceOf: (context: SourceContext) => Promise<Source>,
  continued: string | null = null,
): Promise<number> {
  const isComparing = input.options.compare === true
  const isFinishing = input.options.finish === true
  const [mode, ...others] = isComparing
    ? ['--compare', 'follow', 'finish', 'overwrite', 'vanished', 'continue', 'dry-run']
    : isFinishing
      ? ['--finish', 'follow', 'dry-run']
      : ['this import, which resumes by itself']
  for (const flag of ['from-line', 'from-cursor', ...others].filter(flag => input.options[flag]))
    throw new UsageError([`--${flag} does not apply to ${mode}`])
  const choice = choiceOf(input)
  const filter = new Filter(choice)
  const signal = abortOf(shell, follows(input))
  // The connection to each database listens.
  setMaxListeners(0, signal)
  const log = logTo(shell)
  const work = async (nodes: Nodes) => {
    // A comparison needs no ledger.
    const client = await (isComparing ? nodes : await nodes.inDatabase(ledgerDatabase)).connected()
    // Imports of different selections are independent.
    const ledgerOf = (name: string) => new Ledger(client, name + suffixOf(choice))
    const source = await sourceOf({ nodes, signal, filter, ledgerOf, log })
    if (source.clusterId !== null && source.clusterId === (await fetchStatus(nodes)).clusterId)
      throw importError(source.name, 'the source is the destination; select the destination with --node')
    const unmatched = async (): Promise<Unmatched[]> => {
      // The result of the copy does not depend on these calls.
      const names =
        choice.streams.length === 0 ? [] : await source.streamNames?.().catch(() => choice.streams)
      for (const name of names ?? []) choice.matches.onStream(name)
      if (choice.hasKeys && filter.hasAllKeys && (await source.hasGeoObjects?.().catch(() => true)))
        choice.matches.skipKeys()
      const text = source.whyEmpty?.() ?? null
      return text === null ? choice.matches.unmatched(source.records && 'topic') : [{ text, isError: false }]
    }
    const selection = { filter, unmatched, skipKeys: () => choice.matches.skipKeys() }
    if (isComparing) return await compare(source, selection, nodes, input, shell)
    const reject = (why: string) => importError(source.name, why)
    const own = ledgerOf(continued ?? source.name)
    const isStarted = await own.get('owner').then(Boolean, error => {
      if (!isDenied(error)) throw error
      throw reject(
        `the destination's user needs read and write on key@${ledgerDatabase}:roundhouse:import:*, where the import keeps its state`,
      )
    })
    if (continued !== null && !isStarted)
      throw reject(`there is no import of ${urlOf(own)} with this --database and selection to continue`)
    if (isFinishing) {
      // This needs no access to the source if the URL is that of the first run.
      const ledger = isStarted ? own : await ledgerFor(source, own).catch(() => own)
      const result = await requestFinish(ledger, source.name, nodes.timeoutMs, signal, log)
      return printOutcome(JSON.parse(result), input, shell)
    }
    const ledger = continued === null ? await ledgerFor(source, own) : own
    const isSame = continued !== null || (await isSameSource(source, ledger))
    if (!isSame && input.options.vanished === undefined && (await ledger.state()) === 'interrupted')
      throw otherServerError(source, ledger)
    if (source.databases.length > 0)
      await client.run('KEY.MARKED', 'roundhouse:import:none').catch(error => {
        if (isTransient(error)) throw error
        throw reject(
          `the destination needs feature level ${featureLevels.markedCopies}, to protect the keys that its clients write (${error.message})`,
        )
      })
    if (input.options.overwrite !== true) await requireUnused(source, filter, ledger, nodes)
    if (ledger !== own) log(`continuing the import of ${urlOf(ledger)}, which has read the same processes`)
    return await follow(source, isSame, selection, ledger, nodes, input, shell)
  }
  return await withNodes(input, { ...shell, signal }, work, stepMs)
}

function suffixOf({ hasKeys, prefixes, excluded = [], streams, as }: Choice): string {
  const lists = [prefixes, excluded, streams].map(list => list.toSorted())
  return hasKeys || lists.flat().length > 0 ? ` ${JSON.stringify([...lists, as, hasKeys])}` : ''
}

/** Reads a cluster's keys with the Redis protocol, from a node that responds. */
export function keysOf(nodes: Nodes, signal = nodes.signal): KeyReader {
  const { authorization, certificates } = nodes.security
  const basic = Buffer.from(authorization?.slice('Basic '.length) ?? '', 'base64').toString()
  const [, user = null, password = null] = /^([^:]*):(.*)$/s.exec(basic) ?? []
  const master = {
    endpoint: async () => {
      await nodes.run('PING', [])
      return { ...splitAddress(nodes.address!), database: 0, user, password, tls: certificates() }
    },
    slots: [[0, slotCount - 1]] as const,
    hasExpiryTimes: true,
    hasFieldExpiries: true,
    limitsReplies: true,
  }
  return new RedisKeys([master], each => each, signal)
}

/** The caller must close its `keys`. */
export function destinationOf(nodes: Nodes, ledger: Ledger | null, existing: Existing): Destination {
  const evictions = evictionGuardOf(nodes)
  const confirm = async () => {
    for (const database of (await ledger?.databases()) ?? []) await evictions.admit(database)
    await evictions.confirm()
  }
  const targetIn = async (database: number) => {
    const client = await (await nodes.inDatabase(database)).connected()
    const { load, staging } = guardedTarget(targetOf(nodes, client, true), evictions, database)
    return { load, staging: staging!, client }
  }
  return { ledger, existing, keys: keysOf(nodes), targetOf: targetIn, confirm }
}

/** Returns the number of keys that the import could replace. A user without DBSIZE sees only the keys that it may read. */
async function keysIn(database: number, filter: Filter, nodes: Nodes): Promise<number> {
  const client = await (await nodes.inDatabase(database)).connected()
  const size = await client.dbsize().catch(error => (isDenied(error) ? null : Promise.reject(error)))
  if (size === 0 || (size !== null && filter.hasAllKeys && database !== ledgerDatabase)) return size
  let [count, cursor] = [0, '0']
  do {
    const page = (await client.run('SCAN', cursor, 'COUNT', 5_000)) as Page<Buffer>
    for (const name of page.items as Buffer[])
      if (!isReserved(database, name) && filter.original(name, database) !== null) count++
    cursor = page.cursor
  } while (cursor !== '0')
  return count
}

/** Throws IMPORT if the destination has data, unless an interrupted import of this source is being resumed. */
async function requireUnused(source: Source, filter: Filter, ledger: Ledger, nodes: Nodes): Promise<void> {
  const state = await ledger.state()
  if (state === 'interrupted') return
  const data = (await source.otherData?.()) ?? []
  for (const database of source.databases) {
    const keys = await keysIn(database, filter, nodes).catch(error =>
      isDenied(error) ? 0 : Promise.reject(error),
    )
    if (keys > 0) data.push(`${amount(keys, 'key')} in database ${database}`)
  }
  if (data.length === 0) return
  const why =
    state === 'drained'
      ? 'this import was completed, and clients may have written to the destination since; to resume it and replace their changes, use --overwrite'
      : `the destination has ${listText(data)}; empty it, or use --overwrite to replace what has the same name and keep the rest${await unfinishedText(ledger)}`
  throw importError(source.name, why)
}

async function follow(
  source: Source,
  isSame: boolean,
  { filter, unmatched, skipKeys }: Selection,
  ledger: Ledger,
  nodes: Nodes,
  input: Input,
  shell: Shell,
): Promise<number> {
  const log = logTo(shell)
  // The data of a completed import belongs to the application. Deleting it takes proof that this is the same source, and
  // also the flag, since the source may have been emptied and reused.
  const { vanished, 'dry-run': isDryRun = false } = input.options
  const isReleased = !(isSame && vanished === 'delete') && (await ledger.state()) === 'drained'
  // This precedes the claim, after which the import no longer counts as completed.
  if ((isReleased || vanished === 'keep') && !isDryRun) await source.release?.()
  // An import that has copied nothing starts over, so that it sees again what its selection matches.
  const resumes = filter.isAll || (await ledger.state()) === 'interrupted'
  const stored = await (isDryRun ? ledger.get('position') : ledger.claim(isReleased ? source.databases : []))
  const position = resumes && !(isDryRun && (await ledger.state()) === 'drained') ? stored : null
  if (position !== null && !isDryRun) skipKeys()
  if (isReleased) log('the data of the completed import stays, also what the source no longer has')
  const [finish, ended] = [new AbortController(), new AbortController()]
  const copy = {
    subcommand: 'import',
    source,
    filter,
    destination: destinationOf(nodes, ledger, 'marked'),
    isDryRun: isDryRun === true,
    followsUntil: follows(input) ? AbortSignal.any([shell.signal, finish.signal]) : undefined,
    // The real run would have released the keys that are gone, so they stop nothing.
    vanished: (isDryRun && isReleased ? 'delete' : (vanished ?? 'stop')) as VanishedRule,
    overwrites: input.options.overwrite === true,
    // The operator must learn this before the switch.
    onFollowing: () => void unmatched().then(all => all.length > 0 && log(unmatchedText(all).trimEnd())),
  } as const
  const driver = new Driver(copy, nodes, shell)
  if (isDryRun) {
    const omissions = await driver.run(position)
    const { written, deleted } = driver.follower.progress
    const { json, text } = previewOf(source, written - deleted, source.records ? 'topic' : 'stream')
    return printOutcome(
      outcomeWith(json, () => text, omissions, await unmatched()),
      input,
      shell,
    )
  }
  const serving = serveFinish(ledger, () => finish.abort(), ended.signal)
  // If this fails, `--finish` fails too, which is safe.
  const publish = (outcome: Outcome) =>
    ledger
      .requireOwner()
      .then(() => ledger.set('result', JSON.stringify(outcome)))
      .catch(() => {})
  let omissions: Omissions
  try {
    omissions = await driver.run(position).finally(async () => {
      ended.abort()
      await serving
    })
  } catch (thrown) {
    const error = shellError(thrown, nodes.signal)
    if (finish.signal.aborted && !nodes.signal.aborted)
      await publish({ failure: String((error as Error).message), status: exitCodeOf(error) })
    throw thrown
  }
  const outcome = outcomeOf(driver, source, omissions, await unmatched())
  if (finish.signal.aborted) await publish(outcome)
  else if (shell.env.npm_lifecycle_event === 'npx' && shell.signal.aborted)
    log('npx may now exit with status 130, whatever the result; use --finish for a reliable status')
  return printOutcome(outcome, input, shell)
}

type Outcome =
  | { readonly failure: string; readonly status: number }
  | { readonly json: { readonly complete: boolean }; readonly text: string; readonly notes: string }

function outcomeOf(
  { follower }: Driver,
  source: Source,
  omissions: Omissions,
  unmatched: readonly Unmatched[],
): Outcome {
  const { written, deleted } = follower.progress
  const records = source.records?.().written
  const [json, counts] =
    records === undefined
      ? [{ written, deleted }, `${amount(written, 'write')} and ${amount(deleted, 'deletion')} of keys`]
      : [{ records }, amount(records, 'record')]
  const textOf = (complete: boolean) => `${complete ? 'up to date' : 'incomplete'} after ${counts}`
  return outcomeWith(json, textOf, omissions, unmatched)
}

/** Adds what was not copied to the counts of an import or a dry run. */
function outcomeWith(
  counts: object,
  textOf: (complete: boolean) => string,
  omissions: Omissions,
  unmatched: readonly Unmatched[],
): Outcome {
  const complete = isComplete(omissions) && !unmatched.some(({ isError }) => isError)
  const json = {
    complete,
    ...counts,
    left_out: leftOutJson(omissions),
    not_imported: [...omissions.failures, ...omissions.notes],
    ...(unmatched.length > 0 && { unmatched: unmatched.map(({ text }) => text) }),
  }
  return { json, text: textOf(complete), notes: omissionsText(omissions) + unmatchedText(unmatched) }
}

function printOutcome(outcome: Outcome, input: Input, shell: Shell): number {
  if ('failure' in outcome)
    throw new RemoteError(
      outcome.status === exitCodes.tryAgain ? 'NOT_READY' : 'IMPORT',
      `the import has failed: ${outcome.failure}`,
    )
  printResult(input, shell, outcome.json, outcome.text)
  shell.stderr.write(outcome.notes)
  return outcome.json.complete ? exitCodes.done : exitCodes.failed
}

/** Prints one line per difference, and a summary. */
async function compare(
  source: Source,
  { filter, unmatched }: Selection,
  nodes: Nodes,
  input: Input,
  shell: Shell,
): Promise<number> {
  const closed = new AbortController()
  const signal = AbortSignal.any([shell.signal, closed.signal])
  const counts = { keys: 0, differences: 0 }
  const timer = setInterval(keepHeapSmall, statusEveryMs.terminal)
  const print = async (differences: AsyncIterable<Difference> | readonly Difference[]) => {
    for await (const { name, ...difference } of differences) {
      counts.differences++
      const { how, kind, database, detail } = difference
      const where = database ? ` in database ${database}` : ''
      if (isJson(input)) printJson(shell.stdout, { ...difference, name: jsonOf(name) })
      else shell.stdout.write(`${how} ${kind} ${quoted(name)}${where}${detail ? `: ${detail}` : ''}\n`)
      await shell.stdout.drained?.()
    }
  }
  const retry = retryOf(nodes, signal, shell)
  try {
    await nodes.connected()
    // Only a wrong address is reported at once.
    const opened = await source
      .open(signal)
      .catch(error =>
        hasCode(error, 'UNREACHABLE') ? Promise.reject(error) : retry(() => source.open(signal)),
      )
    const [from, to] = [selectedKeys(opened, filter), keysOf(nodes, signal)]
    for (const database of source.databases)
      await print(keyDifferences(from, to, database, retry, keys => (counts.keys += keys)))
    await retry(async () => await from.confirm?.())
    await print(source.otherDifferences?.(retry) ?? [])
    from.close()
  } finally {
    clearInterval(timer)
    closed.abort()
  }
  const failures = source.remarks?.(filter.isAll).failures ?? []
  shell.stderr.write(omissionsText({ failures }, 'not compared'))
  const misses = await unmatched()
  shell.stderr.write(unmatchedText(misses))
  const hasStreams =
    misses.length > 0 && (await source.streamNames?.())?.some(name => filter.stream(name) !== null)
  // A comparison of nothing confirms nothing.
  const hasMissed =
    misses.some(({ isError }) => isError) ||
    (misses.length > 0 && counts.keys === 0 && !hasStreams && !source.records?.().compared)
  const verdict = hasMissed ? 'check the selection' : 'no differences'
  const found = counts.differences === 0 ? verdict : amount(counts.differences, 'difference')
  const records = source.records?.().compared
  const [json, compared] =
    records === undefined
      ? [counts, amount(counts.keys, 'key')]
      : [{ records, differences: counts.differences }, amount(records, 'record')]
  printResult(input, shell, json, `compared ${compared}: ${found}`)
  return counts.differences + failures.length === 0 && !hasMissed ? exitCodes.done : exitCodes.failed
}
