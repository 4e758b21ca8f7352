/** `mirror`: copies streams from another cluster with the same offsets and timestamps, and follows them as they grow. */

import { setMaxListeners } from 'node:events'
import { Mirror } from '../../../backup/import/streams/mirror.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import { fromUtf8, toLatin1 } from '../../../base/lib/bytes.ts'
import { sum } from '../../../base/lib/lists.ts'
import { Glob } from '../../../core/commands/shared/glob.ts'
import { abortOf, Driver, isComplete, logTo, omissionsText } from '../backup/copy-driver.ts'
import { previewOf } from '../backup/dry-run.ts'
import { destinationOf, keysOf } from '../backup/import-follow.ts'
import { similarTo } from '../backup/matches.ts'
import { connectionOptions, Nodes, outputOption, parseNodes } from '../core/connection.ts'
import { countText, printJson, printResult } from '../core/print.ts'
import { exitCodes, type Input, type Shell, type Subcommand, UsageError } from '../core/shell.ts'
import { sourceTlsOptionSpecs } from '../core/tls.ts'

const endsByItself = ({ options }: Pick<Input, 'options'>) =>
  options.once === true || options['dry-run'] === true

export const mirrorSubcommand: Subcommand = {
  path: ['mirror'],
  summary: 'Copy streams from another cluster, and follow them',
  group: 'streams',
  isWrite: true,
  maySucceedAfterSignal: input => !endsByItself(input),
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
    'dry-run': { kind: 'boolean', describe: 'Write nothing, and list what would and would not be copied' },
    'skip-gaps': {
      kind: 'boolean',
      describe: 'If the source deleted records before they were copied, continue after the gap',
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
    const signal = abortOf(shell, !endsByItself(input))
    // Each call in flight has a listener.
    setMaxListeners(0, signal)
    const target = Nodes.from(input, { ...shell, signal }).bound()
    const addresses = parseNodes([from].flat().join(','), '--from')
    const source = Nodes.ofSource(addresses, input, { ...shell, signal }, target.timeoutMs)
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
  const [once, isDryRun] = [endsByItself(input), input.options['dry-run'] === true]
  const isWanted = (name: string) => globs.some(glob => glob.matches(toLatin1(fromUtf8(name))))
  const mirror = new Mirror({
    source,
    target,
    skipGaps: input.options['skip-gaps'] === true,
    isWanted,
    keysOf: signal => keysOf(source, signal),
    signal: target.signal,
    log: logTo(shell),
  })
  let hasWarned = false
  const warn = () => {
    const available = mirror.available ?? []
    for (const [i, pattern] of hasWarned ? [] : patterns.entries())
      if (!available.some(name => globs[i]!.matches(toLatin1(fromUtf8(name)))))
        logTo(shell)(
          `warning: --streams ${JSON.stringify(pattern)} matches no stream: ${similarTo(pattern, available)}`,
        )
    hasWarned = true
  }
  const destination = destinationOf(target, null, 'new')
  const followsUntil = once ? undefined : shell.signal
  const copy = {
    subcommand: 'mirror',
    source: mirror,
    destination,
    followsUntil,
    isDryRun,
    onFollowing: warn,
  } as const
  const omissions = await new Driver(copy, target, shell).run(null)
  warn()
  if (once && !mirror.available!.some(isWanted))
    throw new RoundhouseError('NO_SUCH_STREAM', { stream: `${given.join(', ')} (at the source)` })
  const { json, text } = previewOf(mirror, 0, 'stream')
  if (isDryRun) printResult(input, shell, json, text)
  else report(mirror, input, shell)
  shell.stderr.write(omissionsText(omissions, 'not mirrored'))
  if (isComplete(omissions)) return exitCodes.done
  // An open transaction ends by itself.
  const waiting = mirror.parts.filter(({ heldBack }) => heldBack !== null)
  return waiting.length === omissions.failures.length ? exitCodes.tryAgain : exitCodes.failed
}

function report(mirror: Mirror, input: Input, { stdout }: Shell): void {
  const all = mirror.parts.map(({ name, progress: { copied, bytes, next, skipped } }) => ({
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
