/** The SDK's client. Credentials, region and endpoint come from the standard `AWS_*` sources. */
import { createHash } from 'node:crypto'
import { S3 } from '@aws-sdk/client-s3'
import { lookupHost } from '../../base/net/names.ts'
import { httpsAgentOf } from './https-agent.ts'

export interface BucketOptions {
  /** Aborts the requests in flight, and their retries. */
  readonly signal?: AbortSignal | undefined
  /** The first pause before a retry. It doubles each time. */
  readonly retryMs?: number
  /** A request fails if its connection is silent for this long. */
  readonly silenceMsMax?: number
}

const socketsMax = 64
/** A bucket that denies one kind of request must not cause a call of the credentials' source for each. */
const renewalPauseMs = 1_000

/** The client passes this to its credential providers, which otherwise read their files once per process. */
const providerOptions = { ignoreCache: true }

const md5Of = (bytes: Uint8Array | string) => createHash('md5').update(bytes).digest('base64')

export class BucketClient {
  private readonly options: BucketOptions
  private client: Promise<S3> | null = null
  private renewal: { readonly startedMs: number; readonly ended: Promise<void> } | null = null

  constructor(options: BucketOptions) {
    this.options = options
  }

  get(): Promise<S3> {
    this.client ??= createClient(this.options).catch((error: unknown) => {
      this.client = null
      throw error
    })
    return this.client
  }

  /** Reads the credentials again. Returns whether they differ from those of the client that the store has rejected. */
  async renew(rejected: S3): Promise<boolean> {
    const startedMs = performance.now()
    const isCurrent = (await this.get()) === rejected
    if (isCurrent && startedMs >= (this.renewal?.startedMs ?? Number.NEGATIVE_INFINITY) + renewalPauseMs)
      // The caller reports the rejection if there are no other credentials.
      this.renewal = { startedMs, ended: this.replace(rejected).catch(() => {}) }
    await this.renewal?.ended
    return (await this.get()) !== rejected
  }

  /** The old client completes its requests, and its idle connections then time out. */
  private async replace(old: S3): Promise<void> {
    const fresh = await createClient(this.options)
    const [before, now] = await Promise.all([old.config.credentials(), fresh.config.credentials()])
    if (
      (['accessKeyId', 'secretAccessKey', 'sessionToken'] as const).some(part => before[part] !== now[part])
    )
      this.client = Promise.resolve(fresh)
  }
}

async function createClient(options: BucketOptions): Promise<S3> {
  const { silenceMsMax = 15_000 } = options
  // The warning is about future versions of the library, and would go to the standard error of every command.
  process.env.AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED ??= 'true'
  const { config } = new S3({})
  const agent = { keepAlive: true, maxSockets: socketsMax, timeout: silenceMsMax, lookup: lookupHost }
  const client = new S3({
    ...providerOptions,
    // Other stores ignore the region, and AWS redirects to the right one.
    region: await config.region().catch(() => 'us-east-1'),
    followRegionRedirects: true,
    // Few stores other than AWS have a host name for each bucket.
    forcePathStyle: (await config.serviceConfiguredEndpoint?.()) !== undefined,
    // BucketRequests retries. The SDK's strategy shares a quota among all requests, which an outage would use up.
    maxAttempts: 1,
    // Many stores reject the newer checksums. Every store accepts Content-MD5, and one with Object Lock requires it.
    requestChecksumCalculation: 'WHEN_REQUIRED',
    responseChecksumValidation: 'WHEN_REQUIRED',
    expectContinueHeader: false,
    requestHandler: {
      connectionTimeout: silenceMsMax,
      socketTimeout: silenceMsMax,
      httpAgent: agent,
      httpsAgent: httpsAgentOf(agent, process.env),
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
