/** A published message in JSON, as `subscribe -o json` prints it and HTTP sends it. */
import { jsonOf } from './bytes.ts'

export interface PublishedMessage {
  readonly channel: Uint8Array
  readonly message: Uint8Array
  /** The pattern that matched, or null for a subscription by name. */
  readonly pattern: Uint8Array | null
}

export function messageJson({ channel, message, pattern }: PublishedMessage): Record<string, unknown> {
  return {
    channel: jsonOf(channel),
    message: jsonOf(message),
    ...(pattern === null ? {} : { pattern: jsonOf(pattern) }),
  }
}
