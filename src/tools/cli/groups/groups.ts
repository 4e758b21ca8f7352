/**
 * `stream groups` shows the members, committed offsets and lag of a stream's consumer groups, and resets their offsets.
 */
import { partitionLag, totalLag } from '../../../base/api/group-lag.ts'
import { RemoteError } from '../../../base/errors.ts'
import { pairsOf } from '../../../client/groups/member.ts'
import type { Position } from '../../../client/streams/consume-options.ts'
import { offsetOf } from '../../../client/streams/position.ts'
import type { StreamDescription } from '../../../client/streams/streams.ts'
import type { DescribedGroup } from '../../../core/commands/groups/group-describe.ts'
import { colorsFor } from '../core/colors.ts'
import { clusterSubcommand, type Nodes } from '../core/connection.ts'
import { printResult } from '../core/print.ts'
import { type Input, type Shell, UsageError } from '../core/shell.ts'
import { table } from '../core/table.ts'
import { positionAccepted, positionOf, timeAccepted } from '../streams/position.ts'
import { integerOf, streamOf } from '../streams/streams.ts'

const resetAccepted = `none, ${positionAccepted}`

export const groupsSubcommand = clusterSubcommand({
  path: ['stream', 'groups'],
  summary: 'Show the members, offsets and lag of consumer groups, or reset their offsets',
  group: 'streams',
  isWrite: true,
  positionals: [{ name: 'stream', kind: 'required', describe: 'Name of the stream' }],
  options: {
    group: {
      kind: 'text',
      alias: 'g',
      describe: 'Show or reset only this group',
      elsewhere: ['group-id', 'name'],
    },
    reset: {
      kind: 'text',
      describe: `Reset the group’s offsets for this stream to ${positionAccepted}; none deletes them`,
      elsewhere: ['reset-offsets', 'to-offset', 'to-datetime', 'by-duration', 'seek'],
    },
    partition: { kind: 'text', alias: 'p', describe: 'Reset only this partition' },
    force: {
      kind: 'boolean',
      describe: 'Reset even if the group has active members; they are removed and rejoin',
    },
  },
  examples: [
    ['stream groups orders', 'lists all current and past groups of the stream'],
    ['stream groups orders --group billing --reset earliest', 'replays the stream from the start'],
    ['stream groups orders --group billing --reset 1h', 'replays the last hour'],
  ],
  notes:
    'LAG is the number of records after the committed offset. A group without members keeps its offsets for 30 days.',
  async run(nodes, input, shell) {
    const described = await (await nodes.client()).streams.describe(streamOf(input))
    if (input.options.reset !== undefined) await reset(input, shell, nodes, described)
    await show(input, shell, nodes, described)
  },
})

async function reset(input: Input, shell: Shell, nodes: Nodes, stream: StreamDescription) {
  const { group, partition, force } = input.options
  if (group === undefined) throw new UsageError(['--reset requires --group'])
  const to = targetOf(String(input.options.reset))
  const { id, parts } = stream
  const only = partition === undefined ? null : integerOf(partition, '--partition', 0, parts.length - 1)
  const context = { engine: nodes.engine, timeoutMs: nodes.timeoutMs, signal: shell.signal }
  const args = [String(group), ...(force === true ? ['FORCE'] : [])]
  for (const part of only === null ? parts : [parts[only]!]) {
    const { partition, start, end, error } = part
    if (start === null || end === null)
      throw new RemoteError('NOT_READY', `cannot get the end offset of partition ${partition}: ${error}`)
    if (typeof to === 'number' && (to < start || to > end))
      throw new UsageError([
        `--reset ${to}: ${stream.name}/${partition} has no such offset; expected ${start} to ${end}`,
        `--partition selects one partition, and --reset also takes earliest, latest, ${timeAccepted}`,
      ])
    const offset = to === 'none' ? 'NONE' : await offsetOf(context, stream, part, to)
    args.push(String(id), String(partition), String(offset))
  }
  await nodes.run('GROUP.RESET', args)
}

/** Throws UsageError. */
function targetOf(text: string): Position | 'none' {
  if (text === 'none') return text
  const position = positionOf(text, Date.now())
  if (position === null) throw new UsageError([`--reset: ${JSON.stringify(text)} is not ${resetAccepted}`])
  if (position instanceof Date && position.getTime() > Date.now())
    throw new UsageError([`--reset ${text}: this time is in the future; to skip all records, use latest`])
  return position
}

async function show(
  input: Input,
  shell: Shell,
  nodes: Nodes,
  { id, name: stream, parts }: StreamDescription,
) {
  const listed =
    input.options.group === undefined
      ? pairsOf(await nodes.run('GROUP.LIST', [String(id)])).map(([name]) => name)
      : [String(input.options.group)]
  const found: { name: string; group: DescribedGroup; rows: ReturnType<typeof rowsOf> }[] = []
  for (const name of listed) {
    const group = await describe(nodes, name, input.options.group === undefined)
    if (group !== null) found.push({ name, group, rows: rowsOf(group, id, parts) })
  }
  const groups = found.map(({ name, group: { generation, strategy, protocol, state, members }, rows }) => ({
    group: name,
    generation,
    protocol: protocol ?? 'roundhouse',
    strategy,
    state,
    lag: totalLag(rows.map(({ lag }) => lag)),
    partitions: rows,
    members: members.map(({ member, lastHeartbeatMs }) => ({
      member,
      last_heartbeat: new Date(lastHeartbeatMs).toISOString(),
    })),
  }))
  const texts = groups.map(({ group, state, protocol, strategy, generation, members, lag, partitions }) => {
    const head = ['PARTITION', 'COMMITTED', 'END', 'LAG', 'MEMBER']
    const rows = partitions.map(each => [
      each.partition,
      each.committed ?? '-',
      each.end ?? '?',
      each.lag ?? '?',
      each.member === null ? '-' : `${each.member}${each.awaited_by === null ? '' : ` → ${each.awaited_by}`}`,
    ])
    const assignor = protocol === 'kafka' ? `Kafka ${strategy}`.trim() : strategy
    return (
      `${group}: ${state}, ${members.length} ${members.length === 1 ? 'member' : 'members'}, ` +
      `generation ${generation}, ${assignor}, lag ${lag}\n${table(colorsFor(shell.stdout, shell.env), head, rows)}`
    )
  })
  const noGroups = `${stream} has no consumer groups; "roundhouse consume --group NAME" creates one`
  printResult(input, shell, groups, texts.join('\n') || noGroups)
}

/** Returns null if the group was deleted in the meantime. */
async function describe(nodes: Nodes, name: string, mayBeGone: boolean): Promise<DescribedGroup | null> {
  try {
    const { response } = await nodes.run('GROUP.DESCRIBE', [name])
    if (response?.$case !== 'value') throw new Error(`${nodes.address} responded without a group`)
    return JSON.parse(response.value.toString())
  } catch (error) {
    if (mayBeGone && error instanceof RemoteError && error.code === 'NO_SUCH_GROUP') return null
    throw error
  }
}

/** The group's position in each partition. Without a committed offset, all records count as lag. */
function rowsOf(group: DescribedGroup, id: number, parts: StreamDescription['parts']) {
  return parts.map(({ partition, start, end }) => {
    const has = (parts: DescribedGroup['members'][number]['assigned']) =>
      parts.some(each => each.stream === id && each.partitions.includes(partition))
    const row = group.offsets.find(each => each.stream === id && each.partition === partition)
    const committed = row?.offset ?? null
    return {
      partition,
      committed,
      end,
      lag: partitionLag({ start, end }, committed),
      member: group.members.find(each => has(each.assigned) || has(each.revoked))?.member ?? null,
      awaited_by: group.members.find(each => has(each.awaited))?.member ?? null,
    }
  })
}
