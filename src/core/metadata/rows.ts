import { invalid, RoundhouseError } from '../../base/errors.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../base/lib/bytes.ts'
import { fits, type Shape } from '../../base/lib/shape.ts'
import type { Command, Reply } from '../commands/command.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import type { ClusterRow, NodeRecord } from './metadata.ts'

/**
 * Building blocks of the metadata commands: JSON rows, request validation and responses.
 *
 * The rows are `cluster` (ID, settings and counters), `nodes`, `fences`, `pins`, `sizes`, `loads`, `target`, `children`, `producer`,
 * `shard:<group>`, and those of stream-catalog.ts and late-requests.ts.
 */

export const clusterKey = fromUtf8('cluster')
export const nodesKey = fromUtf8('nodes')
export const fencesKey = fromUtf8('fences')
export const pinsKey = fromUtf8('pins')
export const sizesKey = fromUtf8('sizes')
export const loadsKey = fromUtf8('loads')
export const targetKey = fromUtf8('target')
export const childrenKey = fromUtf8('children')
export const shardKey = (group: number) => fromUtf8(`shard:${group}`)

export function load<Row>(keyspace: Keyspace, key: Bytes): Row | undefined {
  const bytes = keyspace.getString(key)
  return bytes === undefined ? undefined : (JSON.parse(toUtf8(bytes)) as Row)
}

export function store(keyspace: Keyspace, key: Bytes, row: unknown): void {
  keyspace.putString(key, fromUtf8(JSON.stringify(row)), null)
}

export function loadCluster(keyspace: Keyspace): ClusterRow {
  const row = load<ClusterRow>(keyspace, clusterKey)
  if (row === undefined) throw new RoundhouseError('NOT_READY', { why: 'the cluster is being bootstrapped' })
  return row
}

export const loadNodes = (keyspace: Keyspace) => load<NodeRecord[]>(keyspace, nodesKey) ?? []

export function storeCluster(keyspace: Keyspace, row: ClusterRow): void {
  store(keyspace, clusterKey, { ...row, epoch: row.epoch + 1 })
}

export const json = (value: unknown): Reply => ({ kind: 'value', value: fromUtf8(JSON.stringify(value)) })

export { fits, type Shape }

export const text = (value: unknown) => typeof value === 'string' && value.length <= textMax
export const id = (value: unknown) => Number.isSafeInteger(value) && (value as number) >= 0
export const flag = (value: unknown) => typeof value === 'boolean'
export const optional = (check: (value: unknown) => boolean) => (value: unknown) =>
  value === undefined || check(value)
export const list =
  (check: (value: unknown) => boolean, max = listMax) =>
  (value: unknown) =>
    Array.isArray(value) && value.length <= max && value.every(check)
const textMax = 300
const listMax = 1_000

/**
 * Defines a metadata command. Requests come from other nodes, so they are validated when the entry is applied. Every
 * replica rejects an invalid request in the same way, whereas an unexpected exception would crash every node, again at
 * every restart.
 */
export function define<Request>(
  name: string,
  shape: Shape<Request>,
  run: (keyspace: Keyspace, request: Request) => Reply,
  access: Command['access'] = 'write',
): Command {
  return {
    name,
    dataKind: 'key',
    summary: 'An internal command of the meta shard',
    usage: 'json',
    arity: { min: 1, max: 1 },
    keys: 'none',
    access,
    isInternal: true,
    // A session stores the reply in full, because a retry continues from it.
    takes: true,
    run: (keyspace, args) => run(keyspace, parse(name, shape, args[0])),
  }
}

function parse<Request>(name: string, shape: Shape<Request>, bytes: Bytes | undefined): Request {
  try {
    const value: unknown = JSON.parse(toUtf8(bytes ?? new Uint8Array(0)))
    if (fits(shape)(value)) return value as Request
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error
  }
  const accepted = `a JSON object with ${Object.keys(shape).join(', ')}`
  throw invalid(`request ${name}`, accepted)
}
