/** Sends requests to S3, with a time limit and retries. */

import { setMaxListeners } from 'node:events'
import { setTimeout as pause } from 'node:timers/promises'
import type { S3, S3ServiceException } from '@aws-sdk/client-s3'
import { BucketClient } from './bucket-client.ts'
import { StorageError } from './ports.ts'

export interface BucketOptions {
  /** Aborts the requests in flight, and their retries. */
  readonly signal?: AbortSignal | undefined
  /** The first pause before a retry. It doubles each time. */
  readonly retryMs?: number
  /** A request fails if its connection is silent for this long. */
  readonly silenceMsMax?: number
}

export type Request<Response> = (s3: S3, options: { abortSignal: AbortSignal }) => Promise<Response>

const attemptsMax = 8
const retryMsMax = 5_000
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
    this.client = new BucketClient(options.silenceMsMax)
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
  async send<Response>(what: string, request: Request<Response>, needsCleanUp = false): Promise<Response> {
    const { signal, retryMs = 100 } = this.options
    let untilMs: number | undefined
    for (let attempt = 1, isRenewed = false; ; attempt++) {
      signal?.throwIfAborted()
      const client = this.client.get()
      try {
        const response = await this.attempt(client, request, requestMsMax, signal, needsCleanUp)
        if (attempt > attemptsMax) this.isWaiting = false
        return response
      } catch (error) {
        signal?.throwIfAborted()
        if (rejectsCredentials(error) && !isRenewed && (await this.client.renew(await client))) {
          isRenewed = true
          continue
        }
        const failure = this.failure(what, error as Error)
        if (!isRetriable(error, this.onWait !== null)) throw failure
        untilMs ??= performance.now() + patienceMs
        if (attempt >= attemptsMax) {
          if (this.onWait === null || performance.now() > untilMs) throw failure
          if (!this.isWaiting) this.onWait(failure.message)
          this.isWaiting = true
        }
      }
      const longestMs = Math.min(retryMsMax, retryMs * 2 ** (attempt - 1))
      await pause((longestMs * (1 + Math.random())) / 2, null, { signal }).catch(() => {})
    }
  }

  /** Makes one attempt, even after the signal, and ignores its failure. */
  async cleanUp(request: Request<unknown>): Promise<void> {
    await this.attempt(this.client.get(), request, cleanUpMsMax).catch(() => {})
  }

  private async attempt<Response>(
    client: Promise<S3>,
    request: Request<Response>,
    ms: number,
    signal?: AbortSignal,
    needsCleanUp = false,
  ) {
    const limit = new AbortController()
    const abort = () => limit.abort()
    let timer = setTimeout(abort, ms)
    const onSignal = () => {
      clearTimeout(timer)
      if (needsCleanUp) timer = setTimeout(abort, cleanUpMsMax)
      else abort()
    }
    signal?.addEventListener('abort', onSignal)
    try {
      return await request(await client, { abortSignal: limit.signal })
    } finally {
      clearTimeout(timer)
      signal?.removeEventListener('abort', onSignal)
    }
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

const statusOf = (error: unknown) => (error as Partial<S3ServiceException>).$metadata?.httpStatusCode ?? 0

/** A response to HEAD has only its status. A key that is being retired may lose its rights first, which is a 403 too. */
const rejectsCredentials = (error: unknown) =>
  [401, 403].includes(statusOf(error)) ||
  ['ExpiredToken', 'InvalidToken', 'TokenRefreshRequired'].includes((error as Error).name)

/** These fail before a request is sent, and would fail again. */
const lastingCodes =
  /^(ERR_INVALID_URL|ERR_SETTING|ERR_PROXY_DENIED|ERR_TLS_|ERR_SSL_|EPROTO|.*CERT|UNABLE_TO_VERIFY)/

/** The request was damaged or delayed on its way, or the client has corrected its clock, or renews its credentials. */
const temporaryNames = [
  'BadDigest',
  'IncompleteBody',
  'RequestTimeout',
  'RequestTimeTooSkewed',
  'ExpiredToken',
]

function isRetriable(error: unknown, isPatient: boolean): boolean {
  const { name, code = '' } = error as NodeJS.ErrnoException
  const status = statusOf(error)
  // At first, these mean a wrong setting. Patient work starts after the store has responded, so there they mean an outage.
  if (name === 'CredentialsProviderError' || code === 'ENOTFOUND') return isPatient
  if (lastingCodes.test(code)) return false
  // If the connection broke within an error response, its status alone does not tell whether the error lasts.
  if (temporaryNames.includes(name) || code === 'ECONNRESET') return true
  // A 409 means that another conditional write or a deletion of the same object was in progress.
  if (status >= 300) return [408, 409, 429].includes(status) || (status >= 500 && status !== 501)
  return true
}
