/** Sends requests to S3, with a time limit and retries. Credentials, region and endpoint come from the standard `AWS_*` sources. */

import { createHash } from 'node:crypto'
import { setMaxListeners } from 'node:events'
import { setTimeout as pause } from 'node:timers/promises'
import { S3, type S3ServiceException } from '@aws-sdk/client-s3'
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
const socketsMax = 64
/** Bounds a request that makes progress, however slowly. S3 can take minutes to complete a large upload. */
const requestMsMax = 900_000
/** What a cancelled command may still spend on cleaning up. */
const cleanUpMsMax = 2_000

const md5Of = (bytes: Uint8Array | string) => createHash('md5').update(bytes).digest('base64')

export class BucketRequests {
  private readonly path: string
  private readonly options: BucketOptions
  private client: Promise<S3> | null = null

  constructor(path: string, options: BucketOptions) {
    this.path = path
    this.options = options
    // Each request in flight listens.
    if (options.signal !== undefined) setMaxListeners(0, options.signal)
  }

  /** `what` says what the request does, as in "cannot read NAME". The request must be safe to repeat. Throws StorageError. */
  async send<Response>(what: string, request: Request<Response>): Promise<Response> {
    const { signal, retryMs = 100 } = this.options
    for (let attempt = 1; ; attempt++) {
      signal?.throwIfAborted()
      try {
        return await this.attempt(request, requestMsMax, signal)
      } catch (error) {
        signal?.throwIfAborted()
        if (attempt === attemptsMax || !isRetriable(error)) throw this.failure(what, error as Error)
      }
      const longestMs = Math.min(retryMsMax, retryMs * 2 ** (attempt - 1))
      await pause((longestMs * (1 + Math.random())) / 2, null, { signal }).catch(() => {})
    }
  }

  /** Makes one attempt, even after the signal, and ignores its failure. */
  async cleanUp(request: Request<unknown>): Promise<void> {
    await this.attempt(request, cleanUpMsMax).catch(() => {})
  }

  private async attempt<Response>(request: Request<Response>, ms: number, signal?: AbortSignal) {
    const limit = new AbortController()
    const abort = () => limit.abort()
    const timer = setTimeout(abort, ms)
    signal?.addEventListener('abort', abort)
    try {
      this.client ??= createClient(this.options)
      return await request(await this.client, { abortSignal: limit.signal })
    } finally {
      clearTimeout(timer)
      signal?.removeEventListener('abort', abort)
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

/** These fail before a request is sent, and would fail again. */
const lastingCodes = /^(ENOTFOUND|ERR_INVALID_URL|ERR_TLS_|ERR_SSL_|EPROTO|.*CERT|UNABLE_TO_VERIFY)/

function isRetriable(error: unknown): boolean {
  const { name, code = '' } = error as NodeJS.ErrnoException
  const status = statusOf(error)
  if (name === 'CredentialsProviderError' || lastingCodes.test(code)) return false
  // The client has corrected its clock, or renews its credentials.
  if (['RequestTimeTooSkewed', 'ExpiredToken', 'RequestTimeout', 'BadDigest'].includes(name)) return true
  // A 409 means that another conditional write or a deletion of the same object was in progress.
  if (status >= 300) return [408, 409, 429].includes(status) || (status >= 500 && status !== 501)
  return true
}

async function createClient({ silenceMsMax = 15_000 }: BucketOptions): Promise<S3> {
  // The warning is about future versions of the library, and would go to the standard error of every command.
  process.env.AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED ??= 'true'
  const { config } = new S3({})
  const agent = { keepAlive: true, maxSockets: socketsMax, timeout: silenceMsMax }
  const client = new S3({
    // Other stores ignore the region, and AWS redirects to the right one.
    region: await config.region().catch(() => 'us-east-1'),
    followRegionRedirects: true,
    // Few stores other than AWS have a host name for each bucket.
    forcePathStyle: (await config.serviceConfiguredEndpoint?.()) !== undefined,
    maxAttempts: 1,
    // Many stores reject the newer checksums. Every store accepts Content-MD5, and one with Object Lock requires it.
    requestChecksumCalculation: 'WHEN_REQUIRED',
    responseChecksumValidation: 'WHEN_REQUIRED',
    expectContinueHeader: false,
    requestHandler: {
      connectionTimeout: silenceMsMax,
      socketTimeout: silenceMsMax,
      httpAgent: agent,
      httpsAgent: agent,
    },
    logger: { debug() {}, info() {}, warn() {}, error() {} },
  })
  client.middlewareStack.add(
    next => args => {
      const { body, headers } = args.request as {
        body?: Uint8Array | string
        headers: Record<string, string>
      }
      if (body?.length) headers['content-md5'] = md5Of(body)
      // The signature covers that header, and through it the body. A second hash would cost more CPU time than encryption.
      if (body instanceof Uint8Array && body.length > 0) headers['x-amz-content-sha256'] = 'UNSIGNED-PAYLOAD'
      return next(args)
    },
    { step: 'build' },
  )
  return client
}
