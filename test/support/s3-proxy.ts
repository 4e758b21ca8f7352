/** An HTTP proxy in front of an S3 server on this machine. It counts requests, and delays, fails or damages responses. */
import { once } from 'node:events'
import { Agent, createServer, type IncomingMessage, request, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'

export interface S3Request {
  /** As S3 names it, such as PutObject. */
  readonly operation: string
  readonly url: URL
  readonly headers: IncomingMessage['headers']
  readonly body: Buffer
}

export interface Reply {
  readonly status: number
  readonly headers?: IncomingMessage['headers']
  readonly body?: Buffer | string
  /** Sends half of the body, and then closes the connection or stays silent. */
  readonly halfway?: 'drop' | 'stall'
}

/** `forward` passes the request to the server. */
export type Rule = (request: S3Request, forward: () => Promise<Reply>) => Promise<Outcome> | Outcome
type Outcome = Reply | 'drop' | 'stall'

export const passing: Rule = (_, forward) => forward()

export const s3Error = (status: number, code: string): Reply => ({
  status,
  body: `<?xml version="1.0" encoding="UTF-8"?><Error><Code>${code}</Code><Message>injected</Message></Error>`,
})

/** The server performs the request, but the client never learns of it. */
export const losingResponse: Rule = (_, forward) => forward().then(() => 'drop')

/** Responds like a store without conditional writes. The header itself is signed, so it cannot be removed. */
export const ignoringConditions: Rule = async (_, forward) => {
  const reply = await forward()
  return reply.status === 412 ? { status: 200 } : reply
}

/** Applies one rule to each of the next requests of this operation. */
export function inTurn(operation: string, ...rules: readonly (Rule | Outcome)[]): Rule {
  const left = [...rules]
  return (request, forward) => {
    const rule = (request.operation === operation && left.shift()) || passing
    return typeof rule === 'function' ? rule(request, forward) : rule
  }
}

function operationOf(method: string, { searchParams: query }: URL): string {
  const byMethod: Record<string, string> = query.has('uploadId')
    ? { PUT: 'UploadPart', POST: 'CompleteMultipartUpload', DELETE: 'AbortMultipartUpload' }
    : { PUT: 'PutObject', GET: 'GetObject', HEAD: 'HeadObject', DELETE: 'DeleteObject' }
  if (query.has('list-type')) return 'ListObjectsV2'
  if (query.has('uploads')) return 'CreateMultipartUpload'
  return query.has('delete') ? 'DeleteObjects' : (byMethod[method] ?? method)
}

export class S3Proxy {
  endpoint = ''
  rule = passing
  delayMs = 0
  /** The operation of each request so far. */
  operations: string[] = []
  private upstream = ''
  private readonly agent = new Agent({ keepAlive: true, timeout: 5_000 })
  private readonly server = createServer({ keepAliveTimeout: 60_000 }, (incoming, response) => {
    this.serve(incoming, response).catch(() => response.destroy())
  })

  async start(upstream: string): Promise<this> {
    this.upstream = upstream
    await once(this.server.listen(0, '127.0.0.1'), 'listening')
    this.endpoint = `http://127.0.0.1:${(this.server.address() as AddressInfo).port}`
    return this
  }

  stop(): void {
    this.server.close().closeAllConnections()
    this.agent.destroy()
  }

  private async serve(incoming: IncomingMessage, response: ServerResponse): Promise<void> {
    const { method = '', url: path = '', headers } = incoming
    const url = new URL(path, this.upstream)
    const [operation, body] = [operationOf(method, url), await buffer(incoming)]
    this.operations.push(operation)
    if (this.delayMs > 0) await pause(this.delayMs)
    const reply = await this.rule({ operation, url, headers, body }, async () => {
      // The Host header stays that of the proxy, because it is signed.
      const sent = request(this.upstream, { method, path, headers, agent: this.agent }).end(body)
      const [received] = (await once(
        sent.on('error', () => {}),
        'response',
      )) as [IncomingMessage]
      return { status: received.statusCode!, headers: received.headers, body: await buffer(received) }
    })
    if (reply === 'stall') return
    if (reply === 'drop') return void response.destroy()
    response.writeHead(reply.status, reply.headers)
    if (reply.halfway === undefined) return void response.end(reply.body)
    const bytes = Buffer.from(reply.body ?? '')
    response.write(bytes.subarray(0, bytes.length >> 1), () => reply.halfway === 'drop' && response.destroy())
  }
}
