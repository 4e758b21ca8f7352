/** Consumer group commands. */

import { assert } from '../../lib/assert.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { type ListItem, read, write } from '../command.ts'
import { allGroupStreams, groupMember, groupStreams } from '../rights.ts'
import {
  checkGroup,
  checkMember,
  isWord,
  membershipReply,
  parseGeneration,
  parseOffset,
  parseOffsets,
  parseStream,
} from '../shared/groups.ts'
import { refuseSyntax } from '../shared/refusals.ts'
import { done, ReplyBudget } from '../shared/replies.ts'
import { groupDescribe } from './group-describe.ts'
import { groupJoin } from './group-join.ts'

/** `generation`: the last one whose revocations the member has carried out; saying it is the acknowledgement. */
const groupHeartbeat = write({
  name: 'GROUP.HEARTBEAT',
  summary: 'Keeps a member of a consumer group; answers the generation, its partitions, and what to give up',
  usage: 'group member generation',
  rights: groupMember,
  // It replaces a row and takes no space, so consumers keep working while disks are nearly full.
  frees: true,
  check([group, member, generation]) {
    checkGroup(groupHeartbeat, group!)
    checkMember(groupHeartbeat, member!)
    parseGeneration(generation!)
  },
  run: (keyspace, [group, member, generation]) =>
    membershipReply(keyspace.groups.heartbeat(group!, member!, parseGeneration(generation!))),
})

/** Without a generation it takes the member out whatever it is doing: for people. */
const groupLeave = write({
  name: 'GROUP.LEAVE',
  summary: 'Removes a member of a consumer group; its partitions are free at once',
  usage: 'group member [generation]',
  rights: groupMember,
  arity: { min: 2, max: 3 },
  frees: true,
  check([group, member, generation]) {
    checkGroup(groupLeave, group!)
    checkMember(groupLeave, member!)
    if (generation !== undefined) parseGeneration(generation)
  },
  run: (keyspace, [group, member, generation]) => ({
    kind: 'success',
    success: keyspace.groups.leave(
      group!,
      member!,
      generation === undefined ? null : parseGeneration(generation),
    ),
  }),
})

/** All of the offsets or none. One below what is committed already came late and changes nothing. */
const groupCommit = write({
  name: 'GROUP.COMMIT',
  summary:
    'Commits offsets of partitions that a member of a consumer group has; the offset is the next to read',
  usage: 'group member generation stream partition offset [stream partition offset …]',
  rights: args => groupStreams(args, 3, 3),
  check([group, member, generation, ...offsets]) {
    checkGroup(groupCommit, group!)
    checkMember(groupCommit, member!)
    parseGeneration(generation!)
    parseOffsets(groupCommit, offsets, parseOffset)
  },
  run(keyspace, [group, member, generation, ...offsets]) {
    const parsed = parseOffsets(groupCommit, offsets, parseOffset)
    keyspace.groups.commit(group!, member!, parseGeneration(generation!), parsed)
    return done
  },
})

const groupOffsets = read({
  name: 'GROUP.OFFSETS',
  summary: 'Committed offsets of a consumer group: stream and partition, and the offset that is next to read',
  usage: 'group [stream]',
  rights: args => (args.length > 1 ? groupStreams(args, 1, 1) : allGroupStreams),
  arity: { min: 1, max: 2 },
  check([group, stream]) {
    checkGroup(groupOffsets, group!)
    if (stream !== undefined) parseStream(stream)
  },
  run: (keyspace, [group, stream]) => ({
    kind: 'list',
    items: keyspace.groups
      .offsets(group!, stream === undefined ? null : parseStream(stream))
      .map(({ stream, partition, offset }) => ({
        key: fromLatin1(`${stream} ${partition}`),
        value: fromLatin1(`${offset}`),
      })),
  }),
})

/** Refused while members have the partitions; FORCE takes these members out first, and they have to join again. */
const groupReset = write({
  name: 'GROUP.RESET',
  summary: 'Sets committed offsets of a consumer group, forwards or backwards; NONE deletes one',
  usage: 'group [FORCE] stream partition offset|NONE [stream partition offset|NONE …]',
  rights: args => groupStreams(args, isWord(args[1], 'FORCE') ? 2 : 1, 3),
  check: args => void parseGroupReset(args),
  run(keyspace, args) {
    const { offsets, isForced } = parseGroupReset(args)
    keyspace.groups.reset(args[0]!, offsets, isForced)
    return done
  },
})

/** Throws WRONG_ARITY, EMPTY_KEY, TOO_LARGE, INVALID_ARGUMENT. */
function parseGroupReset([group, ...rest]: readonly Bytes[]) {
  checkGroup(groupReset, group!)
  const isForced = isWord(rest[0], 'FORCE')
  const offsets = parseOffsets(groupReset, isForced ? rest.slice(1) : rest, text =>
    isWord(text, 'NONE') ? null : parseOffset(text),
  )
  return { offsets, isForced }
}

const groupDelete = write({
  name: 'GROUP.DELETE',
  summary: 'Deletes a consumer group and its offsets; FORCE: with its members',
  usage: 'group [FORCE]',
  arity: { min: 1, max: 2 },
  frees: true,
  check([group, force]) {
    checkGroup(groupDelete, group!)
    if (force !== undefined && !isWord(force, 'FORCE'))
      refuseSyntax('behind the group comes FORCE or nothing')
  },
  run: (keyspace, [group, force]) => ({
    kind: 'success',
    success: keyspace.groups.delete(group!, force !== undefined),
  }),
})

const groupList = read({
  name: 'GROUP.LIST',
  summary: 'Consumer groups by name, with members and generation; of one stream: who reads it or did',
  usage: '[stream]',
  rights: args => (args.length > 0 ? groupStreams(args, 0, 1) : allGroupStreams),
  arity: { min: 0, max: 1 },
  keys: 'every-shard',
  check: ([stream]) => void (stream === undefined || parseStream(stream)),
  run: (keyspace, [stream]) => ({
    kind: 'list',
    items: keyspace.groups
      .list(stream === undefined ? null : parseStream(stream))
      .map(({ name, members, generation }) => ({ key: name, value: fromLatin1(`${members} ${generation}`) })),
  }),
  gather(parts) {
    const budget = new ReplyBudget('ask for the groups of one stream')
    const items: ListItem[] = []
    for (const { reply } of parts) {
      assert(reply.kind === 'list', `a ${reply.kind} among lists`)
      for (const item of reply.items) {
        budget.spend(item.key, item.value)
        items.push(item)
      }
    }
    const sorted = items
      .map(item => [toLatin1(item.key!), item] as const)
      .sort(([a], [b]) => (a < b ? -1 : 1))
    return { kind: 'list', items: sorted.map(([, item]) => item) }
  },
})

export const groupCommands = [
  groupJoin,
  groupHeartbeat,
  groupLeave,
  groupCommit,
  groupOffsets,
  groupDescribe,
  groupReset,
  groupDelete,
  groupList,
]
