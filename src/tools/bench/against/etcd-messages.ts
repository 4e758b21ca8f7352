/** The calls of etcd's v3 API that the comparison uses. */

import {
  PutRequest,
  RangeRequest,
  RangeResponse,
  StatusResponse,
} from '../../../base/gen/etcdserverpb/etcd.ts'
import { bufferOf } from '../../../base/lib/bytes.ts'

export const etcdPaths = {
  set: '/etcdserverpb.KV/Put',
  get: '/etcdserverpb.KV/Range',
  status: '/etcdserverpb.Maintenance/Status',
} as const

export function putRequest(key: Uint8Array, value: Uint8Array): Uint8Array {
  return PutRequest.encode({ key: bufferOf(key), value: bufferOf(value) }).finish()
}

export function rangeRequest(key: Uint8Array): Uint8Array {
  return RangeRequest.encode({ key: bufferOf(key) }).finish()
}

/** The value of the first key found, or null. */
export function rangeValue(response: Uint8Array): Uint8Array | null {
  return RangeResponse.decode(response).kvs[0]?.value ?? null
}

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
