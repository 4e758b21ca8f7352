/** Consumer group commands. */

import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import { limits } from '../../keyspace/limits.ts'
import { read, write } from '../command.ts'
import { allGroupStreams, groupMember, groupStreams } from '../rights.ts'
import { rejectSyntax } from '../shared/errors.ts'
import {
  checkGroup,
  checkMember,
  isWord,
  membershipReply,
  parseGeneration,
  parseNumber,
  parseOffset,
  parseOffsets,
  parseStream,
} from '../shared/groups.ts'
import { done } from '../shared/replies.ts'
import { groupDescribe } from './group-describe.ts'
import { groupJoin } from './group-join.ts'
import { groupList } from './group-list.ts'
import { groupLoad } from './group-load.ts'
import { groupMove } from './group-move.ts'
import { groupReset } from './group-reset.ts'
import { kafkaGroupCommands } from './kafka/kafka.ts'

/** `generation` acknowledges the last generation whose revocations the member has carried out. */
const groupHeartbeat = write({
  name: 'GROUP.HEARTBEAT',
  summary:
    'Keeps a member in its group and returns the generation, its partitions and the partitions to release',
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

/** Without a generation, it removes the member unconditionally. That form is for operators. */
const groupLeave = write({
  name: 'GROUP.LEAVE',
  summary: 'Removes a member from a consumer group and frees its partitions immediately',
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

const groupExtend = write({
  name: 'GROUP.EXTEND',
  summary: 'Reports that a stream has more partitions, which the group then assigns to its members',
  usage: 'group stream partitions',
  rights: args => groupStreams(args, 1, 2),
  frees: 'later',
  check([group, ...args]) {
    checkGroup(groupExtend, group!)
    parseSubscription(args)
  },
  run(keyspace, [group, ...args]) {
    keyspace.groups.extend(group!, parseSubscription(args))
    return done
  },
})

/** Throws INVALID_ARGUMENT. */
function parseSubscription([stream, partitions]: readonly Bytes[]) {
  return {
    stream: parseStream(stream!),
    partitions: parseNumber('number of partitions', partitions!, 1, limits.groupPartitionsMax),
  }
}

/** Commits all of the offsets or none. An offset below the committed one is a late request and changes nothing. */
const groupCommit = write({
  name: 'GROUP.COMMIT',
  summary: 'Commits offsets for partitions that a member owns; each offset is the next one to read',
  usage: 'group member generation stream partition offset [stream partition offset …]',
  rights: args => groupStreams(args, 3, 3),
  frees: 'later',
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

const groupStart = write({
  name: 'GROUP.START',
  summary: 'Records where a consumer group starts in partitions that have no offset yet',
  usage: 'group stream partition offset [stream partition offset …]',
  rights: args => groupStreams(args, 1, 3),
  frees: 'later',
  check([group, ...offsets]) {
    checkGroup(groupStart, group!)
    parseOffsets(groupStart, offsets, parseOffset)
  },
  run(keyspace, [group, ...offsets]) {
    keyspace.groups.start(group!, parseOffsets(groupStart, offsets, parseOffset))
    return done
  },
})

const groupOffsets = read({
  name: 'GROUP.OFFSETS',
  summary: 'Returns the committed offsets of a consumer group by stream and partition',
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

const groupDelete = write({
  name: 'GROUP.DELETE',
  summary: 'Deletes a consumer group and its offsets; FORCE also removes its members',
  usage: 'group [FORCE]',
  arity: { min: 1, max: 2 },
  frees: true,
  destroys: true,
  check([group, force]) {
    checkGroup(groupDelete, group!)
    if (force !== undefined && !isWord(force, 'FORCE')) rejectSyntax('the only option is FORCE')
  },
  run: (keyspace, [group, force]) => ({
    kind: 'success',
    success: keyspace.groups.delete(group!, force !== undefined),
  }),
})

const list = groupList({
  name: 'GROUP.LIST',
  summary:
    'Lists consumer groups with their member count and generation, optionally only those of one stream',
  textOf: ({ members, generation }) => `${members} ${generation}`,
})

export const groupCommands = [
  groupJoin,
  groupHeartbeat,
  groupLeave,
  groupExtend,
  groupStart,
  groupCommit,
  groupMove,
  groupOffsets,
  groupDescribe,
  groupReset,
  groupLoad,
  groupDelete,
  list,
  ...kafkaGroupCommands,
]
