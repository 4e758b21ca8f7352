/** `mirror`: copies streams from another cluster with the same offsets and timestamps, and follows them as they grow. */

import { Glob } from '../../commands/shared/glob.ts'
import { RoundhouseError } from '../../errors.ts'
import { Mirror, partitionsMax } from '../../import/streams/mirror.ts'
import type { Sides } from '../../import/streams/ports.ts'
import { fromUtf8, toLatin1 } from '../../lib/bytes.ts'
import { sum } from '../../lib/lists.ts'
import { bytesText } from '../../lib/units.ts'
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
    const target = Nodes.from(input, { ...shell, signal: delayedSignal(shell.signal, endingMsMax) })
    const addresses = parseNodes([from].flat().join(','), '--from')
    const source = Nodes.ofSource(addresses, input, shell, target.timeoutMs)
    try {
      return await runMirror({ source, target }, input, shell)
    } finally {
      source.close()
      target.close()
    }
  },
}

async function runMirror(sides: Sides, input: Input, shell: Shell): Promise<number> {
  const given = [input.options.streams ?? '*'].flat()
  const globs = given.flatMap(each => String(each).split(',')).map(each => new Glob(toLatin1(fromUtf8(each))))
  const once = input.options.once === true
  const mirror = new Mirror(sides, {
    once,
    skipGaps: input.options['skip-gaps'] === true,
    isWanted: name => globs.some(glob => glob.matches(toLatin1(fromUtf8(name)))),
    tooMany: new UsageError([
      `more than ${partitionsMax} partitions: choose some of the streams with --streams`,
    ]),
    signal: shell.signal,
  })
  const startedMs = Date.now()
  const progress = new ProgressBar(shell.stderr, 'mirror', 'records')
  const timer = setInterval(() => show(mirror, progress, startedMs), progressMs)
  try {
    await mirror.run()
    if (once && mirror.parts.length === 0)
      throw new RoundhouseError('NO_SUCH_STREAM', { stream: `${given.join(', ')} (at the source)` })
    show(mirror, progress, startedMs)
  } finally {
    clearInterval(timer)
    progress.stop()
  }
  report(mirror, input, shell)
  return exitCodes.done
}

function show({ parts }: Mirror, progress: ProgressBar, startedMs: number): void {
  const all = parts.map(each => each.progress)
  const copied = sum(all.map(each => each.copied))
  const left = sum(all.map(each => Math.max(0, each.end - each.next)))
  const seconds = Math.max(0.001, (Date.now() - startedMs) / 1_000)
  const rate = `${Math.round(copied / seconds)}/s, ${bytesText(sum(all.map(each => each.bytes)))}`
  if (all.length > 0)
    progress.show({ done: copied, total: copied + left, detail: `${rate}, ${all.length} partitions` })
}

function report({ parts, streams }: Mirror, input: Input, { stdout }: Shell): void {
  const all = parts.map(({ name, progress: { copied, bytes, next, skipped } }) => ({
    partition: name,
    copied,
    bytes,
    end: next,
    skipped,
  }))
  const copied = sum(all.map(each => each.copied))
  const skipped = sum(all.map(each => each.skipped))
  const text = `${countText(copied, 'record')} copied, ${countText(streams.size, 'stream')}, ${countText(all.length, 'partition')}`
  if (input.options.output === 'json') printJson(stdout, all)
  else stdout.write(`${text}${skipped === 0 ? '' : `, ${countText(skipped, 'offset')} skipped`}\n`)
}
