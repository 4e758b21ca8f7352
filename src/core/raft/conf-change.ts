/**
 * Configuration changes and their encoding in a log entry. A single change with an `auto` transition is applied
 * directly, because majorities that differ by one voter overlap (thesis §4.1). Any other change goes through a joint
 * configuration (Raft §6). An empty list of changes leaves the joint configuration.
 *
 *   0        1        2            4        5 ...                  context to the end
 *   ┌────────┬────────┬────────────┬────────┬───────────────────┬──────────────┐
 *   │version │transit.│ count, u16 │ kind u8│ replica id, u64    │ context      │
 *   │  = 1   │  0 1 2 │ big-endian │     … repeated `count` ×   │ (the host's) │
 *   └────────┴────────┴────────────┴────────┴───────────────────┴──────────────┘
 *
 * Empty data means "leave, without context". The leader proposes its automatic leave in that form.
 */
import { assert } from '../../base/lib/assert.ts'
import { emptyBytes } from '../../base/lib/bytes.ts'
import type { ConfChange, ConfChangeSingle } from './types.ts'

export const leaveJoint: ConfChange = { transition: 'auto', changes: [], context: emptyBytes }

export const leavesJoint = (change: ConfChange): boolean =>
  change.transition === 'auto' && change.changes.length === 0

/** Returns `simple` if no joint configuration is needed, or else whether the leader leaves it automatically. */
export function transitionOf(change: ConfChange): 'simple' | 'autoLeave' | 'stay' {
  if (change.transition === 'auto' && change.changes.length <= 1) return 'simple'
  return change.transition === 'explicit' ? 'stay' : 'autoLeave'
}

const version = 1
const headerBytes = 4
const singleBytes = 9
/** Far above any group's size. Keeps the count within 16 bits. */
export const confChangesMax = 1_000

const transitions = ['auto', 'implicit', 'explicit'] as const
const kinds = ['addNode', 'addLearner', 'removeNode', 'updateNode'] as const

export function encodeConfChange(change: ConfChange): Uint8Array {
  const { changes, context } = change
  if (leavesJoint(change) && context.length === 0) return emptyBytes
  assert(changes.length <= confChangesMax, `${changes.length} changes in one entry`)
  const contextPosition = headerBytes + changes.length * singleBytes
  const bytes = new Uint8Array(contextPosition + context.length)
  const view = new DataView(bytes.buffer)
  view.setUint8(0, version)
  view.setUint8(1, transitions.indexOf(change.transition))
  view.setUint16(2, changes.length)
  let position = headerBytes
  for (const { kind, replica } of changes) {
    view.setUint8(position, kinds.indexOf(kind))
    view.setBigUint64(position + 1, BigInt(replica))
    position += singleBytes
  }
  bytes.set(context, contextPosition)
  return bytes
}

/** The bytes come from a committed entry, so a decoding failure is a broken invariant and not bad input. */
export function decodeConfChange(bytes: Uint8Array): ConfChange {
  if (bytes.length === 0) return leaveJoint
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  assert(bytes.length >= headerBytes, `a configuration change of ${bytes.length} bytes`)
  assert(view.getUint8(0) === version, `a configuration change of version ${view.getUint8(0)}`)
  const transition = transitions[view.getUint8(1)]
  assert(transition !== undefined, `an unknown transition ${view.getUint8(1)}`)
  const count = view.getUint16(2)
  const contextPosition = headerBytes + count * singleBytes
  assert(bytes.length >= contextPosition, `truncated configuration change: ${bytes.length} bytes`)
  const changes: ConfChangeSingle[] = []
  for (let position = headerBytes; position < contextPosition; position += singleBytes) {
    const kind = kinds[view.getUint8(position)]
    assert(kind !== undefined, `an unknown kind of change ${view.getUint8(position)}`)
    changes.push({ kind, replica: Number(view.getBigUint64(position + 1)) })
  }
  return { transition, changes, context: bytes.subarray(contextPosition) }
}
