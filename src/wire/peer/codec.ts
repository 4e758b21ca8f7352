/**
 * Encodes and decodes one Raft message as roundhouse.v1.GroupMessage. This is a node's hottest path, so it avoids the
 * generated codec, which uses bigint and copies every entry. A test verifies that both produce the same bytes.
 *
 * Decoded entries are views of their frame, which consists mostly of entries. A caller that retains a small part of a
 * frame for long must copy it.
 *
 * The input is untrusted. The decoder rejects local-only message kinds, numbers above 2^53 - 1, nonconsecutive entries
 * and invalid lengths.
 */

import { ConfState as ProtoConfState } from '../../base/gen/roundhouse/v1/peer.ts'
import { BrokenInvariant } from '../../base/lib/assert.ts'
import { type Bytes, emptyBytes } from '../../base/lib/bytes.ts'
import { varintBytes } from '../../base/lib/varint.ts'
import { encodeMessage, toSafeInteger } from '../../base/net/grpc/proto-io.ts'
import type { PeerMessage } from '../../cluster/shard/ports.ts'
import type { ConfState, Entry, Message, MessageKind, Snapshot } from '../../core/raft/types.ts'
import { apartBytesMin, type ByteSink } from './byte-sink.ts'
import { type ByteSource, decodeOrReject, lengthDelimited, malformedFrame, varint } from './byte-source.ts'

/**
 * Message type numbers match etcd's, and our own start at 64. A number never changes its meaning. null marks kinds that
 * are never sent between nodes (proposals are forwarded as calls).
 */
const numberOfKind: Record<MessageKind, number | null> = {
  MsgProp: null,
  MsgApp: 3,
  MsgAppResp: 4,
  MsgVote: 5,
  MsgVoteResp: 6,
  MsgSnap: 7,
  MsgHeartbeat: 8,
  MsgHeartbeatResp: 9,
  MsgTransferLeader: 13,
  MsgTimeoutNow: 14,
  MsgReadIndex: 15,
  MsgReadIndexResp: 16,
  MsgPreVote: 17,
  MsgPreVoteResp: 18,
  MsgCommit: 64,
  MsgStorageAppend: null,
  MsgStorageAppendResp: null,
  MsgStorageApply: null,
  MsgStorageApplyResp: null,
}

/** A lookup by a varying property name is slower than one in a Map. */
const numbersByKind = new Map(Object.entries(numberOfKind))
const kindOfNumber: (MessageKind | undefined)[] = []
for (const [kind, number] of Object.entries(numberOfKind)) {
  if (number !== null) kindOfNumber[number] = kind as MessageKind
}

/** Groups are small, so a longer configuration cannot be valid. */
const confStateBytesMax = 4 * 1024
const groupMax = 2 ** 32 - 1
/** Far more than Raft puts in one message, whose size limit counts 24 bytes per entry in addition to the data. */
const entriesMax = 2 ** 18

const noEntries: readonly Entry[] = []
const noMessages: readonly Message[] = []

// --- Sizes (computed before writing, because each length precedes its payload)
// ----------------------------------------

/** Every tag here takes one byte. Zero values are omitted. */
const numberBytes = (value: number): number => (value === 0 ? 0 : 1 + varintBytes(value))
/** Every kind's number is below 128. */
const kindBytes = 2
export const lengthed = (bytes: number): number => 1 + varintBytes(bytes) + bytes
const blobBytes = (value: Bytes): number => (value.length === 0 ? 0 : lengthed(value.length))

export function messageBytes({ group, message: m }: PeerMessage): number {
  let bytes =
    numberBytes(group) +
    kindBytes +
    numberBytes(m.to) +
    numberBytes(m.from) +
    numberBytes(m.term) +
    numberBytes(m.logTerm) +
    numberBytes(m.index) +
    numberBytes(m.commit) +
    numberBytes(m.vote) +
    (m.reject ? 2 : 0) +
    numberBytes(m.rejectHint) +
    blobBytes(m.context) +
    numberBytes(m.leaderCommit)
  for (let i = 0; i < m.entries.length; i++) bytes += lengthed(entryBytes(m.entries[i]!))
  if (m.snapshot !== null) bytes += lengthed(snapshotBytes(m.snapshot))
  return bytes
}

/** Number of bytes in a message that a gathering sink references instead of copying. */
export function apartBytes({ message }: PeerMessage): number {
  let bytes = apartOf(message.context) + (message.snapshot === null ? 0 : apartOf(message.snapshot.data))
  for (let i = 0; i < message.entries.length; i++) bytes += apartOf(message.entries[i]!.data)
  return bytes
}

const apartOf = ({ length }: Bytes) => (length >= apartBytesMin ? length : 0)

function entryBytes(entry: Entry): number {
  return (
    numberBytes(entry.term) +
    numberBytes(entry.index) +
    (entry.kind === 'confChange' ? 2 : 0) +
    blobBytes(entry.data)
  )
}

function snapshotBytes({ meta, data }: Snapshot): number {
  return (
    numberBytes(meta.index) +
    numberBytes(meta.term) +
    lengthed(encodeConfState(meta.confState).length) +
    blobBytes(data)
  )
}

// --- Writing ----------------------------------------------------------------------------------------------------------

function putNumber(sink: ByteSink, field: number, value: number): void {
  if (value !== 0) sink.tagged((field << 3) | varint, value)
}

function putBlob(sink: ByteSink, field: number, value: Bytes): void {
  if (value.length === 0) return
  sink.byte((field << 3) | lengthDelimited)
  sink.bytes(value)
}

/** Writes exactly `messageBytes` bytes. */
export function writeMessage(sink: ByteSink, { group, message: m }: PeerMessage): void {
  const kind = numbersByKind.get(m.kind)
  if (kind == null) throw new BrokenInvariant(`${m.kind} is never sent between nodes`)
  putNumber(sink, 1, group)
  putNumber(sink, 2, kind)
  putNumber(sink, 3, m.to)
  putNumber(sink, 4, m.from)
  putNumber(sink, 5, m.term)
  putNumber(sink, 6, m.logTerm)
  putNumber(sink, 7, m.index)
  putNumber(sink, 8, m.commit)
  putNumber(sink, 9, m.vote)
  putNumber(sink, 10, m.reject ? 1 : 0)
  putNumber(sink, 11, m.rejectHint)
  putBlob(sink, 12, m.context)
  for (let i = 0; i < m.entries.length; i++) writeEntry(sink, m.entries[i]!)
  if (m.snapshot !== null) {
    sink.tagged((14 << 3) | lengthDelimited, snapshotBytes(m.snapshot))
    writeSnapshot(sink, m.snapshot)
  }
  putNumber(sink, 15, m.leaderCommit)
}

function writeEntry(sink: ByteSink, entry: Entry): void {
  sink.tagged((13 << 3) | lengthDelimited, entryBytes(entry))
  putNumber(sink, 1, entry.term)
  putNumber(sink, 2, entry.index)
  putNumber(sink, 3, entry.kind === 'confChange' ? 1 : 0)
  putBlob(sink, 4, entry.data)
}

function writeSnapshot(sink: ByteSink, { meta, data }: Snapshot): void {
  putNumber(sink, 1, meta.index)
  putNumber(sink, 2, meta.term)
  sink.byte((3 << 3) | lengthDelimited)
  sink.bytes(encodeConfState(meta.confState))
  putBlob(sink, 4, data)
}

/** A configuration is rare and small, so it uses the generated codec. */
const encodeConfState = (state: ConfState) => encodeMessage(ProtoConfState, withIds(state, BigInt))

function withIds<From, To>(
  state: Record<Exclude<keyof ConfState, 'autoLeave'>, readonly From[]> & Pick<ConfState, 'autoLeave'>,
  convert: (id: From) => To,
) {
  return {
    voters: state.voters.map(convert),
    votersOutgoing: state.votersOutgoing.map(convert),
    learners: state.learners.map(convert),
    learnersNext: state.learnersNext.map(convert),
    autoLeave: state.autoLeave,
  }
}

// --- Reading ----------------------------------------------------------------------------------------------------------

/** Reads the message that ends at `end`. Its byte strings are views of the source. Throws INVALID_ARGUMENT. */
export function readMessage(source: ByteSource, end: number): PeerMessage {
  let group = 0
  let kind: MessageKind | undefined
  let entries: Entry[] | null = null
  const m: { -readonly [Field in keyof Message]: Message[Field] } = {
    kind: 'MsgProp',
    to: 0,
    from: 0,
    term: 0,
    logTerm: 0,
    index: 0,
    entries: noEntries,
    commit: 0,
    leaderCommit: 0,
    vote: 0,
    snapshot: null,
    reject: false,
    rejectHint: 0,
    context: emptyBytes,
    responses: noMessages,
  }
  while (source.at < end) {
    const tag = source.number()
    switch (tag) {
      case (1 << 3) | varint:
        group = source.number()
        break
      case (2 << 3) | varint:
        kind = kindOfNumber[source.number()]
        break
      case (3 << 3) | varint:
        m.to = source.number()
        break
      case (4 << 3) | varint:
        m.from = source.number()
        break
      case (5 << 3) | varint:
        m.term = source.number()
        break
      case (6 << 3) | varint:
        m.logTerm = source.number()
        break
      case (7 << 3) | varint:
        m.index = source.number()
        break
      case (8 << 3) | varint:
        m.commit = source.number()
        break
      case (9 << 3) | varint:
        m.vote = source.number()
        break
      case (10 << 3) | varint:
        m.reject = source.number() !== 0
        break
      case (11 << 3) | varint:
        m.rejectHint = source.number()
        break
      case (12 << 3) | lengthDelimited:
        m.context = source.bytesWithin(end)
        break
      case (13 << 3) | lengthDelimited: {
        if (entries?.length === entriesMax) throw malformedFrame(`at most ${entriesMax} entries in a message`)
        const entry = readEntry(source, source.lengthWithin(end))
        // Most appends have one entry, and the first push would reserve space for 17.
        if (entries === null) entries = [entry]
        else entries.push(entry)
        break
      }
      case (14 << 3) | lengthDelimited:
        m.snapshot = readSnapshot(source, source.lengthWithin(end))
        break
      case (15 << 3) | varint:
        m.leaderCommit = source.number()
        break
      default:
        source.skip(tag, end)
    }
  }
  source.expectEnd(end)
  if (kind === undefined) throw malformedFrame('a message kind that is sent between nodes')
  if (group > groupMax) throw malformedFrame(`groups up to ${groupMax}`)
  if (m.to === 0 || m.from === 0) throw malformedFrame('nonzero sender and recipient replica IDs')
  if ((m.snapshot !== null) !== (kind === 'MsgSnap'))
    throw malformedFrame('a snapshot in every MsgSnap and in no other message')
  if (entries !== null) checkEntries(kind, m.index, entries)
  m.kind = kind
  m.entries = entries ?? noEntries
  return { group, message: m }
}

/** Raft assumes that the entries of a MsgApp are consecutive after its index and that their terms never decrease. */
function checkEntries(kind: MessageKind, index: number, entries: readonly Entry[]): void {
  if (kind !== 'MsgApp') throw malformedFrame('entries only in MsgApp')
  let term = 0
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i]!
    if (entry.index !== index + 1 + i || entry.term < term || entry.term === 0) {
      throw malformedFrame('consecutive entries with nondecreasing terms')
    }
    term = entry.term
  }
}

function readEntry(source: ByteSource, end: number): Entry {
  let term = 0
  let index = 0
  let kind = 0
  let data = emptyBytes
  while (source.at < end) {
    const tag = source.number()
    switch (tag) {
      case (1 << 3) | varint:
        term = source.number()
        break
      case (2 << 3) | varint:
        index = source.number()
        break
      case (3 << 3) | varint:
        kind = source.number()
        break
      case (4 << 3) | lengthDelimited:
        data = source.bytesWithin(end)
        break
      default:
        source.skip(tag, end)
    }
  }
  source.expectEnd(end)
  if (kind > 1) throw malformedFrame('entry kind 0 or 1')
  return { term, index, kind: kind === 1 ? 'confChange' : 'normal', data }
}

function readSnapshot(source: ByteSource, end: number): Snapshot {
  let index = 0
  let term = 0
  let confState: ConfState | null = null
  let data = emptyBytes
  while (source.at < end) {
    const tag = source.number()
    if (tag === ((1 << 3) | varint)) index = source.number()
    else if (tag === ((2 << 3) | varint)) term = source.number()
    else if (tag === ((3 << 3) | lengthDelimited)) confState = decodeConfState(source.bytesWithin(end))
    else if (tag === ((4 << 3) | lengthDelimited)) data = source.bytesWithin(end)
    else source.skip(tag, end)
  }
  source.expectEnd(end)
  if (confState === null) throw malformedFrame('a snapshot with its configuration')
  return { meta: { index, term, confState }, data }
}

function decodeConfState(bytes: Bytes): ConfState {
  const state = decodeOrReject(ProtoConfState, bytes, confStateBytesMax, 'a configuration')
  return withIds(state, id => toSafeInteger(id, 'replica ID'))
}
