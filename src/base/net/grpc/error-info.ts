/** Reads the google.rpc.ErrorInfo that a node sends with each error, for peers, the CLI and the client. */
import type { Metadata } from '@grpc/grpc-js'
import { ErrorInfo as ErrorInfoMessage } from '../../gen/google/rpc/error_details.ts'
import { Status } from '../../gen/google/rpc/status.ts'

export const statusDetailsKey = 'grpc-status-details-bin'
export const errorInfoUrl = 'type.googleapis.com/google.rpc.ErrorInfo'
export const localizedMessageUrl = 'type.googleapis.com/google.rpc.LocalizedMessage'
export const errorDomain = 'roundhouse'

export interface ErrorInfo {
  /** An error code from `errors.ts`, possibly of a different release. */
  readonly reason: string
  /** The leader's host:port, or empty if the error names no leader. */
  readonly leader: string
}

/** Returns the first ErrorInfo in our domain, or null if the status did not come from a Roundhouse node. */
export function errorInfoOf(metadata: Metadata | undefined): ErrorInfo | null {
  const [raw] = metadata?.get(statusDetailsKey) ?? []
  return raw instanceof Uint8Array ? decodeErrorInfo(raw) : null
}

/** Like `errorInfoOf`, for the value of the trailer. */
export function decodeErrorInfo(raw: Uint8Array): ErrorInfo | null {
  try {
    for (const { typeUrl, value } of Status.decode(raw).details) {
      const info = typeUrl === errorInfoUrl ? ErrorInfoMessage.decode(value) : null
      if (info?.domain === errorDomain) return { reason: info.reason, leader: info.metadata.leader ?? '' }
    }
    return null
  } catch {
    return null
  }
}
