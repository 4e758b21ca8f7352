/** `import URL --follow` and `import URL --compare`, for any source. */
import { setMaxListeners } from 'node:events'
import { jsonOf } from '../../api/json/bytes.ts'
import { slotCount } from '../../api/slot.ts'
import { hasCode, RoundhouseError } from '../../errors.ts'
import { keyDifferences } from '../../import/compare.ts'
import { nameOf } from '../../import/follow/backlog.ts'
import { Follower, type Progress } from '../../import/follow/follower.ts'
import { Ledger, ledgerDatabase } from '../../import/follow/ledger.ts'
import { RedisKeys } from '../../import/redis/keys.ts'
import type { Difference, KeyReader, Source } from '../../import/source.ts'
import { amount, listText } from '../../lib/plural.ts'
import { splitAddress } from '../../net/address.ts'
import { fetchStatus } from '../core/calls.ts'
import { type Nodes, withNodes } from '../core/connection.ts'
import { isJson, printJson, printResult, quoted } from '../core/print.ts'
import { shellError } from '../core/remote-error.ts'
import { exitCodeOf, exitCodes, type Input, type Shell, UsageError } from '../core/shell.ts'
import { keepHeapSmall } from './small-heap.ts'
import { targetOf } from './write-target.ts'

/** The default of --timeout. */
export const stepMs = 60_000
const statusEveryMs = { terminal: 250, pipe: 5_000 }

export interface SourceContext {
  /** The destination. */
  readonly nodes: Nodes
  /** Aborts when a comparison is interrupted. It never aborts a copy, which drains instead. */
  readonly signal: AbortSignal
  ledgerOf(name: string): Ledger
  log(line: string): void
}

/** Returns the exit status. Without --follow or --compare, it copies once. */
export async function followOrCompare(
  input: Input,
  shell: Shell,
  sourceOf: (context: SourceContext) => Promise<Source>,
): Promise<number> {
  const isComparing = input.options.compare === true
  const excluded = ['from-line', 'from-cursor', ...(isComparing ? ['follow', 'overwrite'] : [])]
  for (const flag of excluded.filter(flag => input.options[flag]))
    throw new UsageError([
      `--${flag} does not apply to ${isComparing ? '--compare' : 'this import, which resumes by itself'}`,
    ])
  const signal = isComparing ? shell.signal : new AbortController().signal
  // The connection to each database listens.
  setMaxListeners(0, signal)
  const log = (line: string) => shell.stderr.write(`${shell.stderr.isTerminal ? '\r\x1b[K' : ''}${line}\n`)
  const work = async (nodes: Nodes) => {
    const client = await (await nodes.inDatabase(ledgerDatabase)).connected()
    const ledgerOf = (name: string) => new Ledger(client, name)
    const source = await sourceOf({ nodes, signal, ledgerOf, log })
    if (source.clusterId !== null && source.clusterId === (await fetchStatus(nodes)).clusterId)
      throw new RoundhouseError('IMPORT', {
        source: source.name,
        why: 'the source is the destination; select the destination with --node',
      })
    if (isComparing) return await compare(source, nodes, input, shell)
    const ledger = await new Ledger(client, source.name, source.aliases).orEarlier()
    if (input.options.overwrite !== true) await requireUnused(source, ledger, nodes)
    return await follow(source, ledger, nodes, input, shell, log)
  }
  return await withNodes(input, { ...shell, signal }, work, stepMs)
}

/** Reads a cluster's keys with the Redis protocol, from a node that responds. */
export async function keysOf(nodes: Nodes, signal = nodes.signal): Promise<KeyReader> {
  await fetchStatus(nodes)
  const { authorization, certificates } = nodes.security
  const basic = Buffer.from(authorization?.slice('Basic '.length) ?? '', 'base64').toString()
  const [, user = null, password = null] = /^([^:]*):(.*)$/s.exec(basic) ?? []
  const endpoint = { ...splitAddress(nodes.address!), database: 0, user, password, tls: certificates() }
  const slots = [[0, slotCount - 1]] as const
  return new RedisKeys(
    [{ endpoint, slots, hasExpiryTimes: true, hasFieldExpiries: true }],
    each => each,
    signal,
  )
}

/** Throws IMPORT if the destination has data, unless an interrupted import of this source is being resumed. */
async function requireUnused(source: Source, ledger: Ledger, nodes: Nodes): Promise<void> {
  const state = await ledger.state()
  if (state === 'interrupted') return
  const data = (await source.otherData?.()) ?? []
  for (const database of source.databases) {
    const size = await (await (await nodes.inDatabase(database)).connected()).dbsize()
    const keys = size - (database === ledgerDatabase ? await ledger.reservedKeys() : 0)
    if (keys > 0) data.push(`${amount(keys, 'key')} in database ${database}`)
  }
  if (data.length === 0) return
  const why =
    state === 'drained'
      ? 'this import was completed, and clients may have written to the destination since; to resume it and replace their changes, use --overwrite'
      : `the destination has ${listText(data)}; empty it, or use --overwrite to replace what has the same name and keep the rest`
  throw new RoundhouseError('IMPORT', { source: source.name, why })
}

async function follow(
  source: Source,
  ledger: Ledger,
  nodes: Nodes,
  input: Input,
  shell: Shell,
  log: (line: string) => void,
): Promise<number> {
  const isFollowing = input.options.follow === true
  const destination = {
    ledger,
    targetOf: async (database: number) => {
      const { load, staging } = targetOf(nodes, await (await nodes.inDatabase(database)).connected(), true)
      return { load, staging: staging! }
    },
  }
  const follower = new Follower(source, destination, {
    stop: isFollowing ? shell.signal : AbortSignal.abort(),
    retryMs: nodes.timeoutMs,
    temporary: thrown => {
      const error = shellError(thrown, nodes.signal)
      return hasCode(error) && exitCodeOf(error) === exitCodes.tryAgain ? error.message : null
    },
    log,
  })
  let shown = { phase: '', atMs: 0 }
  const timer = setInterval(() => {
    keepHeapSmall()
    const { progress } = follower
    const phase = shell.signal.aborted ? 'draining' : progress.behindMs === null ? 'copying' : 'following'
    if (phase !== shown.phase && phase === 'draining') log('copying the rest; a second signal aborts')
    if (shell.stderr.isTerminal) shell.stderr.write(`\r\x1b[K${statusText(phase, progress)}`)
    else if (phase !== shown.phase || performance.now() >= shown.atMs + statusEveryMs.pipe)
      log(statusText(phase, progress))
    else return
    shown = { phase, atMs: performance.now() }
  }, statusEveryMs.terminal)
  try {
    await follower.run()
  } finally {
    clearInterval(timer)
    if (shell.stderr.isTerminal) shell.stderr.write('\r\x1b[K')
  }
  return report(follower, source, input, shell)
}

function statusText(phase: string, { behindMs, written, deleted, waiting }: Progress): string {
  const behind = behindMs === null ? '' : `${(behindMs / 1_000).toFixed(1)} s behind, `
  return `${phase}: ${behind}${waiting} keys waiting, ${written} written, ${deleted} deleted`
}

function report(follower: Follower, source: Source, input: Input, shell: Shell): number {
  const byReason = new Map<string, { keys: number; readonly example: Buffer }>()
  for (const [id, why] of follower.leftOut) {
    if (!byReason.has(why)) byReason.set(why, { keys: 0, example: nameOf(id) })
    byReason.get(why)!.keys++
  }
  const { notes = [], failures = [] } = source.remarks?.() ?? {}
  const others = [...(follower.hasMoreLeftOut ? ['more keys, which --compare lists'] : []), ...failures]
  const isComplete = byReason.size + others.length === 0
  const { written, deleted } = follower.progress
  const json = {
    complete: isComplete,
    written,
    deleted,
    left_out: Array.from(byReason, ([why, { keys, example }]) => ({ why, keys, example: jsonOf(example) })),
    not_imported: [...others, ...notes],
  }
  const counts = `${amount(written, 'write')} and ${amount(deleted, 'deletion')} of keys`
  printResult(input, shell, json, `${isComplete ? 'up to date' : 'incomplete'} after ${counts}`)
  for (const [why, { keys, example }] of byReason)
    shell.stderr.write(
      `not imported: ${amount(keys, 'key')} ${why}, such as ${quoted(example.subarray(0, 100))}\n`,
    )
  for (const text of json.not_imported) shell.stderr.write(`not imported: ${text}\n`)
  return isComplete ? exitCodes.done : exitCodes.failed
}

/** Prints one line per difference, and a summary. */
async function compare(source: Source, nodes: Nodes, input: Input, shell: Shell): Promise<number> {
  const closed = new AbortController()
  const signal = AbortSignal.any([shell.signal, closed.signal])
  const counts = { keys: 0, differences: 0 }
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
  try {
    const [from, to] = [await source.open(signal), await keysOf(nodes, signal)]
    for (const database of source.databases)
      await print(keyDifferences(from, to, database, keys => (counts.keys += keys)))
    await print(source.otherDifferences?.() ?? [])
    from.close()
  } finally {
    closed.abort()
  }
  const failures = source.remarks?.().failures ?? []
  for (const text of failures) shell.stderr.write(`not compared: ${text}\n`)
  const found = counts.differences === 0 ? 'no differences' : amount(counts.differences, 'difference')
  printResult(input, shell, counts, `compared ${amount(counts.keys, 'key')}: ${found}`)
  return counts.differences + failures.length === 0 ? exitCodes.done : exitCodes.failed
}
