import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { sha1Hex, sha256 } from '../../../base/lib/digest.ts'

export interface ScriptSource {
  /** The name that clients use. */
  readonly sha: string
  /**
   * The SHA-256 of the body. Compiled scripts are cached by it, because two bodies with one SHA-1 can be constructed, and
   * replicas that had cached different ones would diverge.
   */
  readonly digest: string
  /** It is read only if the script is not cached. */
  readonly body: () => Bytes
}

export function sourceOf(body: Bytes): ScriptSource {
  return { sha: sha1Hex(body), digest: sha256(toLatin1(body)), body: () => body }
}
