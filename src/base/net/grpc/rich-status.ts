import { ErrorInfo, LocalizedMessage } from '../../gen/google/rpc/error_details.ts'
import { Status } from '../../gen/google/rpc/status.ts'
import { errorDomain, errorInfoUrl, localizedMessageUrl } from './error-info.ts'
import { encodeWith } from './proto-io.ts'

export interface StatusDetails {
  readonly reason: string
  readonly metadata: Readonly<Record<string, string>>
  /** A human-readable message, sent where Proglog's clients expect it. */
  readonly localized?: string
}

/** Encodes a google.rpc.Status with an ErrorInfo and, optionally, a LocalizedMessage. */
export function encodeRichStatus(
  code: number,
  message: string,
  { reason, metadata, localized }: StatusDetails,
): Buffer {
  const info = encodeWith(writer => ErrorInfo.encode({ reason, domain: errorDomain, metadata }, writer))
  const details = [{ typeUrl: errorInfoUrl, value: info }]
  if (localized !== undefined) {
    const value = encodeWith(writer =>
      LocalizedMessage.encode({ locale: 'en-US', message: localized }, writer),
    )
    details.push({ typeUrl: localizedMessageUrl, value })
  }
  return encodeWith(writer => Status.encode({ code, message, details }, writer))
}
