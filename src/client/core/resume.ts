/** The reconnect loop of streaming calls, such as watches and consumers, which resume at another node when one fails. */
import type { ClusterNodes } from './cluster-nodes.ts'
import type { NodeLink } from './node-link.ts'
import { backoffMs } from './retry.ts'

const pauseMs = { min: 10, max: 1_000 }

export interface ResumeAttempt {
  /** null if no node could be reached. */
  readonly link: NodeLink | null
  /** True once the attempt has made progress, or has lasted longer than the longest pause. */
  wasHealthy(): boolean
}

export interface ResumeOptions {
  /** The key whose leader is preferred, or null for any node. */
  readonly key: Buffer | null
  /** Ends the loop when it returns true. */
  readonly isClosed: () => boolean
  /** Waits between attempts. The caller provides it so that closing can end the wait early. */
  readonly pause: (ms: number) => Promise<void>
  /** When the caller last made progress, in `performance.now()` time. */
  readonly progressAtMs?: () => number
}

/**
 * Yields one attempt after another, each at a different node than the last if there is one, until the caller leaves the
 * loop. The pause between them doubles, and starts over after a healthy attempt.
 */
export async function* resumeAttempts(
  nodes: ClusterNodes,
  { key, isClosed, pause, progressAtMs = () => 0 }: ResumeOptions,
): AsyncGenerator<ResumeAttempt, void, void> {
  let address: string | null = null
  for (let failures = 0; !isClosed(); failures++) {
    const link: NodeLink | null = await nodes.nodeFor(key, address)
    if (isClosed()) return
    address = link?.address ?? address
    const startedMs = performance.now()
    const wasHealthy = () =>
      link !== null && (progressAtMs() > startedMs || performance.now() - startedMs > pauseMs.max)
    yield { link, wasHealthy }
    if (isClosed()) return
    if (wasHealthy()) failures = 0
    await pause(backoffMs(pauseMs, failures))
  }
}
