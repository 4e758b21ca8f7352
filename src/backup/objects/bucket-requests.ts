/**
 * Sends requests to S3 with a time limit, and retries them for at most 13 s of pauses. Once the store has responded, they can also
 * wait through an outage of up to 300 s. Credentials that the store rejects are read again.
 */

import { setMaxListeners } from 'node:events'
import { setTimeout as pause } from 'node:timers/promises'
import type { S3, S3ServiceException } from '@aws-sdk/client-s3'
import { isServerError, isThrottlingError, isTransientError } from '@smithy/core/retry'
import type { SdkError } from '@smithy/types'
import { BucketClient, type BucketOptions } from './bucket-client.ts'
import { StorageError } from './ports.ts'

export type { BucketOptions }

export type Request<Response> = (s3: S3, options: { abortSignal: AbortSignal }) => Promise<Response>

const attemptsMax = 8
const outagePauseMs = 1_000
/** How long a patient request is repeated. Nodes keep the shards of a barrier for twice as long. */
const patienceMs = 300_000
/** Bounds a request that makes progress, however slowly. S3 can take minutes to complete a large upload. */
const requestMsMax = 900_000
/** What a cancelled command may still spend on each step of cleaning up. */
const cleanUpMsMax = 2_000

export class BucketRequests {
  private readonly path: string
  private readonly options: BucketOptions
  private client: BucketClient
  /** Null unless the requests are patient. */
  private onWait: ((why: string) => void) | null = null
  private isWaiting = false

  constructor(path: string, options: BucketOptions) {
    this.path = path
    this.options = options
    this.client = new BucketClient(options)
    // Each request in flight listens.
    if (options.signal !== undefined) setMaxListeners(0, options.signal)
  }

  /** See `ObjectStore.patient`. */
  patient(onWait: (why: string) => void): BucketRequests {
    const requests = new BucketRequests(this.path, this.options)
    requests.client = this.client
    requests.onWait = onWait
    return requests
  }

  /**
   * `what` says what the request does, as in "cannot read NAME". The request must be safe to repeat. Throws StorageError.
   * With `needsCleanUp`, the signal gives an attempt in flight a moment to finish, because the store may perform it anyway.
   */
  async send<Response>(
    what: string,
    request: Request<Response>,
    needsCleanUp = false,
    signal = this.options.signal,
  ) {
    const { retryMs = 100 } = this.options
    let untilMs: number | undefined
    for (let attempts = 1, isRenewed = false; ; attempts++) {
      signal?.throwIfAborted()
      const client = this.client.get()
      try {
        const response = await attempt(await client, request, signal, needsCleanUp)
        if (untilMs !== undefined) this.isWaiting = false
        return response
      } catch (error) {
        signal?.throwIfAborted()
        if (rejectsCredentials(error) && !isRenewed && (await this.client.renew(await client))) {
          isRenewed = true
          continue
        }
        if (attempts < attemptsMax && isTemporary(error)) {
          await pause(retryMs * 2 ** (attempts - 2) * (1 + Math.random()), null, { signal }).catch(() => {})
          continue
        }
        const failure = this.failure(what, error as Error)
        untilMs ??= performance.now() + patienceMs
        if (this.onWait === null || !mayPass(error) || performance.now() > untilMs) throw failure
        if (!this.isWaiting) this.onWait(failure.message)
        this.isWaiting = true
      }
      await pause(outagePauseMs, null, { signal }).catch(() => {})
    }
  }

  /** Sends a request, even after the signal, and ignores its failure. */
  async cleanUp(request: Request<unknown>): Promise<void> {
    await this.send('clean up', request, false, AbortSignal.timeout(cleanUpMsMax)).catch(() => {})
  }

  private failure(what: string, error: NodeJS.ErrnoException): StorageError {
    const status = statusOf(error)
    const byStatus: Record<number, string> = {
      409: 'Conflict',
      412: 'PreconditionFailed',
      416: 'InvalidRange',
    }
    const reason = byStatus[status] ?? error.code ?? error.name
    const text =
      error.name === 'CredentialsProviderError'
        ? `there are no credentials (${error.message}); set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, AWS_PROFILE or a web identity`
        : `${[status || '', reason].join(' ').trim()}: ${error.message.split('\n')[0]}`
    return new StorageError(this.path, status === 501 ? 'NotImplemented' : reason, `cannot ${what}: ${text}`)
  }
}

async function attempt<Response>(
  s3: S3,
  request: Request<Response>,
  signal?: AbortSignal,
  needsCleanUp = false,
) {
  signal?.throwIfAborted()
  const limit = new AbortController()
  const abort = () => limit.abort()
  let timer = setTimeout(abort, requestMsMax)
  const onSignal = () => {
    clearTimeout(timer)
    if (needsCleanUp) timer = setTimeout(abort, cleanUpMsMax)
    else abort()
  }
  signal?.addEventListener('abort', onSignal)
  try {
    return await request(s3, { abortSignal: limit.signal })
  } finally {
    clearTimeout(timer)
    signal?.removeEventListener('abort', onSignal)
  }
}

const statusOf = (error: unknown) => (error as Partial<S3ServiceException>).$metadata?.httpStatusCode ?? 0

/** A response to HEAD has only its status. A key that is being retired may lose its rights first, which is a 403 too. */
const rejectsCredentials = (error: unknown) =>
  [401, 403].includes(statusOf(error)) ||
  ['ExpiredToken', 'InvalidToken', 'TokenRefreshRequired'].includes((error as Error).name)

function isTemporary(error: unknown): boolean {
  const { name, code, syscall, $metadata } = error as Partial<S3ServiceException & NodeJS.ErrnoException>
  // The SDK has not seen the failure of a body that the caller reads or checks.
  if ($metadata === undefined) return name !== 'CredentialsProviderError' && code !== 'ERR_SETTING'
  // The network has failed, or Node.js could not parse the response as HTTP.
  if (syscall !== undefined || code?.startsWith('HPE_')) return true
  // A 409 means that another conditional write or a deletion of the same object was in progress.
  if (['BadDigest', 'IncompleteBody'].includes(name!) || [200, 408, 409].includes(statusOf(error)))
    return true
  // Any other server error counts, because Cloudflare, for one, reports outages as 520 to 527.
  return (
    statusOf(error) !== 501 &&
    [isTransientError, isThrottlingError, isServerError].some(is => is(error as SdkError))
  )
}

/** Patient work starts after the store has responded, so missing credentials also mean an outage there. */
const mayPass = (error: unknown) =>
  ['CredentialsProviderError', 'ExpiredToken', 'AbortError'].includes((error as Error).name) ||
  isTemporary(error)
