/** `mirror`: copies streams from another cluster with the same offsets and timestamps, and follows them as they grow. */

import { Follower } from '../../../backup/import/follow/follower.ts'
import { Mirror } from '../../../backup/import/streams/mirror.ts'
import { isTransient, RoundhouseError } from '../../../base/errors.ts'
import { fromUtf8, toLatin1 } from '../../../base/lib/bytes.ts'
import { sum } from '../../../base/lib/lists.ts'
import { bytesText } from '../../../base/lib/units.ts'
import { Glob } from '../../../core/commands/shared/glob.ts'
import { destinationOf, keysOf } from '../backup/import-follow.ts'
import { similarTo } from '../backup/matches.ts'
import { connectionOptions, delayedSignal, Nodes, outputOption, parseNodes } from '../core/connection.ts'
import { countText, printJson } from '../core/print.ts'
import { ProgressBar } from '../core/progress.ts'
import { exitCodes, type Input, type Shell, type Subcommand, UsageError } from '../core/shell.ts'
import { sourceTlsOptionSpecs } from '../core/tls.ts'

const progressMs = 500
const endingMsMax = 3_000

export const mirrorSubcommand: Subcommand = {
  path: ['mirror'],
  summary: 'Copy streams from another cluster, and follow them',
  group: 'streams',
  isWrite: true,
  maySucceedAfterSignal: ({ options }) => options.once !== true,
  options: {
    from: {
      kind: 'list',
      describe: 'Nodes of the other cluster: host:port,host:port',
      elsewhere: ['source', 'src'],
    },
    streams: {
      kind: 'list',
      describe: "Which streams, by name or pattern such as 'orders*'",
      fallback: '*',
      elsewhere: ['stream', 'topics', 'pattern'],
    },
    once: {
      kind: 'boolean',
      describe: 'Exit after copying the current records, instead of following until Ctrl-C',
      elsewhere: ['no-follow'],
    },
    'skip-gaps': {
      kind: 'boolean',
      describe:
        'If the source deleted records before they were copied, discard the copy and continue after the gap',
    },
    ...sourceTlsOptionSpecs,
    ...outputOption,
    ...connectionOptions,
  },
  examples: [
    ["mirror --from 10.0.0.5:8080 --streams 'orders*'", 'runs until Ctrl-C, and resumes when started again'],
    ['mirror --from old-log:8400 --streams default --once', 'copies the log of a Proglog server'],
  ],
  notes:
    'Streams are created with the same partitions and retention, and only mirrors may write to them. Sessions, consumer\n' +
    'groups and their offsets are not copied. To log in to the other cluster, set ROUNDHOUSE_FROM_USER and\n' +
    'ROUNDHOUSE_FROM_PASSWORD.',
  run: async (input, shell) => {
    const { from } = input.options
    if (from === undefined) throw new UsageError(['--from is missing: nodes of the cluster to copy from'])
    // Pending calls get some time to finish after an interrupt.
    const target = Nodes.from(input, { ...shell, signal: delayedSignal(shell.signal, endingMsMax) }).bound()
    const addresses = parseNodes([from].flat().join(','), '--from')
    const source = Nodes.ofSource(addresses, input, shell, target.timeoutMs)
    try {
      return await runMirror(source, target, input, shell)
    } finally {
      source.close()
      target.close()
    }
  },
}

async function runMirror(source: Nodes, target: Nodes, input: Input, shell: Shell): Promise<number> {
  const given = [input.options.streams ?? '*'].flat()
  const patterns = given.flatMap(each => String(each).split(','))
  const globs = patterns.map(each => new Glob(toLatin1(fromUtf8(each))))
  const once = input.options.once === true
  const mirror = new Mirror({
    source,
    target,
    skipGaps: input.options['skip-gaps'] === true,
    isWanted: name => globs.some(glob => glob.matches(toLatin1(fromUtf8(name)))),
    keysOf: signal => keysOf(source, signal),
    signal: shell.signal,
    log: line => shell.stderr.write(`${line}\n`),
  })
  const startedMs = Date.now()
  let advanced = { copied: 0, atMs: startedMs }
  // With --once an unavailable source ends the mirror; without it the mirror waits for its return.
  const temporary = (error: unknown) => {
    const copied = sum(partsOf(mirror).map(each => each.progress.copied))
    if (copied > advanced.copied) advanced = { copied, atMs: Date.now() }
    return isTransient(error) && !(once && Date.now() > advanced.atMs + source.timeoutMs) ? '' : null
  }
  const follower = new Follower(mirror, destinationOf(target, null, 'new'), {
    stop: once ? AbortSignal.abort() : new AbortController().signal,
    abort: shell.signal,
    retryMs: Number.POSITIVE_INFINITY,
    temporary,
  })
  const progress = new ProgressBar(shell.stderr, 'mirror', 'records')
  let hasWarned = false
  const warn = () => {
    const { available } = mirror
    if (hasWarned || available === null) return
    hasWarned = true
    for (const [i, pattern] of patterns.entries())
      if (!available.some(name => globs[i]!.matches(toLatin1(fromUtf8(name)))))
        shell.stderr.write(
          `warning: --streams ${JSON.stringify(pattern)} matches no stream: ${similarTo(pattern, available)}\n`,
        )
  }
  const timer = setInterval(() => {
    warn()
    show(mirror, progress, startedMs)
  }, progressMs)
  try {
    await follower.run(null).catch(error => shell.signal.aborted || Promise.reject(error))
    warn()
    if (once && mirror.streams.size === 0 && !shell.signal.aborted)
      throw new RoundhouseError('NO_SUCH_STREAM', { stream: `${given.join(', ')} (at the source)` })
    show(mirror, progress, startedMs)
  } finally {
    clearInterval(timer)
    progress.stop()
  }
  report(mirror, input, shell)
  const waiting = partsOf(mirror).filter(({ heldBack }) => heldBack !== null)
  for (const { name, heldBack } of waiting) shell.stderr.write(`not mirrored yet: ${name}: ${heldBack}\n`)
  for (const text of mirror.failures.texts) shell.stderr.write(`not mirrored: ${text}\n`)
  if (mirror.failures.current.size > 0) return exitCodes.failed
  // Committed records can be behind an open transaction, so the copy is not complete.
  return once && waiting.length > 0 ? exitCodes.tryAgain : exitCodes.done
}

const partsOf = ({ streams }: Mirror) => [...streams.values()].flatMap(({ parts }) => parts)

function show(mirror: Mirror, progress: ProgressBar, startedMs: number): void {
  const all = partsOf(mirror).map(each => each.progress)
  const copied = sum(all.map(each => each.copied))
  const left = sum(all.map(each => Math.max(0, each.end - each.next)))
  const seconds = Math.max(0.001, (Date.now() - startedMs) / 1_000)
  const rate = `${Math.round(copied / seconds)}/s, ${bytesText(sum(all.map(each => each.bytes)))}`
  if (all.length > 0)
    progress.show({ done: copied, total: copied + left, detail: `${rate}, ${all.length} partitions` })
}

function report(mirror: Mirror, input: Input, { stdout }: Shell): void {
  const all = partsOf(mirror).map(({ name, progress: { copied, bytes, next, skipped } }) => ({
    partition: name,
    copied,
    bytes,
    end: next,
    skipped,
  }))
  const copied = sum(all.map(each => each.copied))
  const skipped = sum(all.map(each => each.skipped))
  const text = `${countText(copied, 'record')} copied, ${countText(mirror.streams.size, 'stream')}, ${countText(all.length, 'partition')}`
  if (input.options.output === 'json') printJson(stdout, all)
  else stdout.write(`${text}${skipped === 0 ? '' : `, ${countText(skipped, 'offset')} skipped`}\n`)
}
