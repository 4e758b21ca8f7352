/** Checks a header that comes from outside the state machine, or is being verified. */
import { type Bytes, compareRanges, latin1Of } from '../../../base/lib/bytes.ts'
import { shortNameBytesMax } from './element-names.ts'
import {
  decodeHeader,
  decodeScore,
  type Header,
  isPacked,
  isUndecodable,
  type PackedHeader,
  scoreBytes,
} from './rows.ts'

/** Returns null unless the header `isSound` and can be encoded again. */
export function soundHeader(value: Bytes): Header | null {
  const header = decodeHeader(value)
  if (!isSound(header)) return null
  const fields = [
    ...Object.values(header),
    ...(header.type === 'stream' ? Object.values(header.entries) : []),
  ]
  return fields.every(each => typeof each !== 'number' || Number.isSafeInteger(each)) ? header : null
}

/** Whether the header could be decoded, and any packed names are distinct, short and in order. */
export function isSound(header: Header): boolean {
  if (!isPacked(header)) return !isUndecodable(header)
  return header.type === 'list' || (header.type === 'zset' ? hasSoundScores(header) : hasSoundNames(header))
}

function hasSoundNames({ type, items }: PackedHeader): boolean {
  const stride = type === 'hash' ? 2 : 1
  const { bytes } = items
  for (let i = 0; i < items.count; i += stride) {
    const [from, to] = [items.from(i), items.to(i)]
    if (to - from > shortNameBytesMax) return false
    if (i > 0 && compareRanges(bytes, items.from(i - stride), items.to(i - stride), bytes, from, to) >= 0)
      return false
  }
  return true
}

function hasSoundScores({ items }: PackedHeader): boolean {
  const members = new Set<string>()
  let last = { score: 0, member: '' }
  for (let i = 0; i < items.count; i++) {
    const score = decodeScore(items.bytes, items.from(i))
    const member = latin1Of(items.bytes, items.from(i) + scoreBytes, items.to(i))
    const isInOrder = i === 0 || score > last.score || (score === last.score && member > last.member)
    if (Number.isNaN(score) || !isInOrder || member.length > shortNameBytesMax) return false
    members.add(member)
    last = { score, member }
  }
  return members.size === items.count
}
