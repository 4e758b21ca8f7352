/**
 * `stream groups` shows the members, committed offsets and lag of a stream's consumer groups, and resets their offsets.
 */
import { partitionLag, totalLag } from '../../../base/api/group-lag.ts'
import { RemoteError } from '../../../base/errors.ts'
import { pairsOf } from '../../../client/groups/member.ts'
import type { StreamDescription } from '../../../client/streams/streams.ts'
import type { DescribedGroup } from '../../../core/commands/groups/group-describe.ts'
import { colorsFor } from '../core/colors.ts'
import { connectionOptions, type Nodes, outputOption, withNodes } from '../core/connection.ts'
import { printResult } from '../core/print.ts'
import { type Input, type Shell, type Subcommand, UsageError } from '../core/shell.ts'
import { table } from '../core/table.ts'
import { integerOf, streamOf } from '../streams/streams.ts'

export const groupsSubcommand: Subcommand = {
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
      describe:
        'Reset the group’s offsets for this stream to earliest, latest or an offset; none deletes them',
      elsewhere: ['reset-offsets', 'to-offset', 'seek'],
    },
    partition: { kind: 'text', alias: 'p', describe: 'Reset only this partition' },
    force: {
      kind: 'boolean',
      describe: 'Reset even if the group has active members; they are removed and rejoin',
    },
    ...outputOption,
    ...connectionOptions,
  },
  examples: [
    ['stream groups orders', 'lists all current and past groups of the stream'],
    ['stream groups orders --group billing --reset earliest', 'replays the stream from the start'],
  ],
  notes:
    'LAG is the number of records after the committed offset. A group without members keeps its offsets for 30 days.',
  run: (input, shell) =>
    withNodes(input, shell, async nodes => {
      const described = await (await nodes.client()).streams.describe(streamOf(input))
      if (input.options.reset !== undefined) await reset(input, nodes, described)
      await show(input, shell, nodes, described)
    }),
}

async function reset(input: Input, nodes: Nodes, { id, parts }: StreamDescription) {
  const { group, partition, force } = input.options
  if (group === undefined) throw new UsageError(['--reset requires --group'])
  const to = String(input.options.reset)
  const only = partition === undefined ? null : integerOf(partition, '--partition', 0, parts.length - 1)
  const offsets = parts
    .filter(each => only === null || each.partition === only)
    .flatMap(({ partition, start, end, error }) => {
      if (start === null || end === null)
        throw new RemoteError('NOT_READY', `cannot get the end offset of partition ${partition}: ${error}`)
      return [String(id), String(partition), offsetOf(to, start, end)]
    })
  const args = [String(group), ...(force === true ? ['FORCE'] : []), ...offsets]
  await nodes.run('GROUP.RESET', args)
}

/** Throws UsageError. */
function offsetOf(to: string, start: number, end: number): string {
  if (to === 'earliest') return String(start)
  if (to === 'latest') return String(end)
  if (to === 'none') return 'NONE'
  const offset = integerOf(to, '--reset (earliest, latest, none or)', 0, Number.MAX_SAFE_INTEGER)
  return String(Math.min(Math.max(offset, start), end))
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
