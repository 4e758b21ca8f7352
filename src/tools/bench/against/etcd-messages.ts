/** The calls of etcd's v3 API that the comparison uses. */

import {
  PutRequest,
  RangeRequest,
  RangeResponse,
  StatusResponse,
  TxnRequest,
} from '../../../base/gen/etcdserverpb/etcd.ts'
import { bufferOf } from '../../../base/lib/bytes.ts'

export const etcdPaths = {
  set: '/etcdserverpb.KV/Put',
  get: '/etcdserverpb.KV/Range',
  list: '/etcdserverpb.KV/Range',
  fill: '/etcdserverpb.KV/Txn',
  status: '/etcdserverpb.Maintenance/Status',
} as const

export function putRequest(key: Uint8Array, value: Uint8Array): Uint8Array {
  return PutRequest.encode({ key: bufferOf(key), value: bufferOf(value) }).finish()
}

export function txnRequest(entries: readonly (readonly [key: string, value: Uint8Array])[]): Uint8Array {
  const success = entries.map(([key, value]) => ({
    requestPut: { key: Buffer.from(key), value: bufferOf(value) },
  }))
  return TxnRequest.encode({ success }).finish()
}

/** With a limit, the request is for the keys from `key` on. In etcd, the range end `\0` means that. */
export function rangeRequest(key: Uint8Array, limit = 0): Uint8Array {
  const rangeEnd = Buffer.alloc(limit === 0 ? 0 : 1)
  return RangeRequest.encode({ key: bufferOf(key), rangeEnd, limit: BigInt(limit) }).finish()
}

export const rangeLength = (response: Uint8Array): number => RangeResponse.decode(response).kvs.length

export interface EtcdStatus {
  readonly memberId: bigint
  /** 0n if no leader is known. */
  readonly leaderId: bigint
  readonly version: string
}

export function statusOf(response: Uint8Array): EtcdStatus {
  const { header, leader, version } = StatusResponse.decode(response)
  return { memberId: header?.memberId ?? 0n, leaderId: leader, version }
}
