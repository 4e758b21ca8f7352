/**
 * The JSON of replies, written in increments (shared/long-replies.ts). Replies are converted through the gRPC messages, so that both
 * protocols return the same result.
 */
import { replyJson } from '../../base/api/json/reply.ts'
import { jsonText } from '../../base/api/json/text.ts'
import { shownRevision } from '../../base/api/revisions.ts'
import type { Clock } from '../../base/lib/clock.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import type { CallResult } from '../../cluster/node/ports.ts'
import type { Reply } from '../../core/commands/command.ts'
import type { Aggregate } from '../../core/commands/redis/value.ts'
import { writeResponse } from '../peer/call-codec.ts'
import {
  encodeInTurns,
  isLong,
  type LongReply,
  Parts,
  runsOfAtomic,
  runsOfList,
  runsOfValue,
} from '../shared/long-replies.ts'
import type { HttpRequest, HttpResponse } from './exchange.ts'

/** Responds with the JSON that `work` writes for a reply. */
export async function respondWith(
  clock: Clock,
  { connection }: HttpRequest,
  reply: Reply,
  work: Pausable<Buffer>,
): Promise<HttpResponse> {
  const memory = connection.startCall()
  try {
    const body = await encodeInTurns(clock, memory, reply, work)
    return { status: 200, headers: { 'content-type': 'application/json' }, body }
  } finally {
    memory.close()
  }
}

/** The response of `POST /command`. `first` has members that precede those of the reply. */
export function* commandJson(result: CallResult, first: object): Pausable<Buffer> {
  const { reply } = result
  if (!isLong(reply)) return Buffer.from(`${jsonText({ ...first, ...jsonOfReply(result, reply) })}\n`)
  const parts = new Parts()
  yield* writeLong(parts, result, reply, first)
  write(parts, '\n')
  return yield* parts.join()
}

/** The response of `POST /atomic`. */
export function* atomicJson(result: CallResult): Pausable<Buffer> {
  const parts = new Parts()
  write(parts, `{"outcome":"applied","revision":${shownRevision(result)},"replies":[`)
  let separator = ''
  for (const run of runsOfAtomic(result.reply)) {
    if (separator !== '') yield
    if (run.kind === 'short')
      write(parts, separator + itemsText(run.items.map(each => jsonOfReply(result, each))))
    else {
      write(parts, separator)
      yield* writeLong(parts, result, run.item, {})
    }
    separator = ','
  }
  write(parts, ']}\n')
  return yield* parts.join()
}

const jsonOfReply = (result: CallResult, reply: Reply) => replyJson(writeResponse({ ...result, reply }, 0n))
const itemsOf = (reply: Reply) => jsonOfReply({ reply, revision: 0, lagMs: 0 }, reply).reply as unknown[]
const itemsText = (items: readonly unknown[]) => jsonText(items).slice(1, -1)
const write = (parts: Parts, text: string) => parts.add(Buffer.from(text))

/** In a response, only numbers and the name of the type precede the member `reply`, so the first occurrence of this text is that member. */
const emptyMember = '"reply":[]'

function* writeLong(parts: Parts, result: CallResult, reply: LongReply, first: object): Pausable<void> {
  const empty: Reply =
    reply.kind === 'nested'
      ? { kind: 'nested', value: { kind: 'array', items: [] } }
      : { kind: 'list', items: [], ...(reply.cursor === undefined ? {} : { cursor: reply.cursor }) }
  const frame = jsonText({ ...first, ...jsonOfReply(result, empty) })
  const at = frame.indexOf(emptyMember) + emptyMember.length - 1
  write(parts, frame.slice(0, at))
  if (reply.kind === 'nested') yield* writeItems(parts, reply.value)
  else {
    let separator = ''
    for (const run of runsOfList(reply)) {
      write(parts, separator + itemsText(itemsOf(run)))
      separator = ','
      yield
    }
  }
  write(parts, frame.slice(at))
}

/** Writes the items without their brackets. A run can end within a pair, so pairs are framed here. */
function* writeItems(parts: Parts, value: Aggregate): Pausable<void> {
  const hasPairs = value.kind !== 'array' && value.kind !== 'set'
  let index = 0
  const nextPrefix = () => {
    if (index++ === 0) return hasPairs ? '{"key":' : ''
    return !hasPairs ? ',' : index % 2 === 0 ? ',"value":' : '},{"key":'
  }
  for (const run of runsOfValue(value)) {
    if (run.kind === 'short') {
      const items = itemsOf({ kind: 'nested', value: { kind: 'array', items: run.items } })
      write(parts, items.map(item => nextPrefix() + jsonText(item)).join(''))
    } else {
      write(parts, `${nextPrefix()}[`)
      yield* writeItems(parts, run.item)
      write(parts, ']')
    }
    yield
  }
  if (hasPairs && index > 0) write(parts, '}')
}
