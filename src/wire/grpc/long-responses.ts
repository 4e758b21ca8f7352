/** Encodes CommandResponse and AtomicResponse in increments, to the same bytes as the generated code (shared/long-replies.ts). */
import { shownRevision } from '../../base/api/revisions.ts'
import { AtomicResponse, CommandResponse, KeyValueList, Nested } from '../../base/gen/clusterpb/cluster.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import { encodeMessage, encodeWith } from '../../base/net/grpc/proto-io.ts'
import type { CallResult } from '../../cluster/node/ports.ts'
import type { Aggregate } from '../../core/commands/redis/value.ts'
import type { ListReply } from '../../core/commands/shared/encoded-list.ts'
import { writeItem, writeNested, writeResponse } from '../peer/call-codec.ts'
import { type LongReply, Parts, runsOfAtomic, runsOfList, runsOfValue } from '../shared/long-replies.ts'

/** The numbers of the fields that hold long messages. */
const fields = { list: 5, nested: 23, nestedItems: 4, responses: 1 } as const
const lengthDelimited = 2

export function* encodeLongResponse(result: CallResult, reply: LongReply, id: bigint): Pausable<Buffer> {
  return yield* (yield* responseParts(result, reply, id)).join()
}

/** `positions` has the indexes of the replies to send, in ascending order. */
export function* encodeAtomicResponse(result: CallResult, positions: readonly number[]): Pausable<Buffer> {
  const { revision, lagMs } = result
  const parts = new Parts()
  let sent = 0
  const isWanted = (index: number) => positions[sent] === index && ++sent > 0
  for (const run of runsOfAtomic(result.reply, isWanted)) {
    if (parts.bytes > 0) yield
    if (run.kind === 'long') {
      const long = { reply: run.item, revision, lagMs }
      addField(parts, fields.responses, yield* responseParts(long, run.item, 0n))
    } else {
      const responses = run.items.map(reply => writeResponse({ reply, revision, lagMs }, 0n))
      parts.add(encodeMessage(AtomicResponse, { responses, revision: 0n }))
    }
  }
  parts.add(encodeMessage(AtomicResponse, { responses: [], revision: BigInt(shownRevision(result)) }))
  return yield* parts.join()
}

function* responseParts(result: CallResult, reply: LongReply, id: bigint): Pausable<Parts> {
  const parts = new Parts()
  const empty = reply.kind === 'list' && reply.cursor !== undefined ? { cursor: reply.cursor } : {}
  const rest = writeResponse({ ...result, reply: { kind: 'list', items: [], ...empty } }, id)
  if (reply.kind === 'list') addField(parts, fields.list, yield* listParts(reply))
  else addField(parts, fields.nested, yield* nestedParts(reply.value))
  parts.add(encodeMessage(CommandResponse, { ...rest, response: undefined }))
  return parts
}

function* listParts(list: ListReply): Pausable<Parts> {
  const parts = new Parts()
  for (const { items } of runsOfList(list)) {
    parts.add(encodeMessage(KeyValueList, { list: items.map(writeItem) }))
    yield
  }
  return parts
}

function* nestedParts(value: Aggregate): Pausable<Parts> {
  const parts = new Parts()
  parts.add(encodeMessage(Nested, writeNested({ kind: value.kind, items: [] })))
  // All its fields have their defaults, so only the items are encoded.
  const empty = writeNested({ kind: 'null' })
  for (const run of runsOfValue(value)) {
    if (run.kind === 'long') addField(parts, fields.nestedItems, yield* nestedParts(run.item))
    else parts.add(encodeMessage(Nested, { ...empty, items: run.items.map(writeNested) }))
    yield
  }
  return parts
}

function addField(parts: Parts, field: number, message: Parts): void {
  parts.add(encodeWith(writer => writer.uint32((field << 3) | lengthDelimited).uint32(message.bytes)))
  parts.addAll(message)
}
