/** Makes a channel of grpc-js resolve its host through names.ts. Its own resolver would start a lookup for every channel. */
import { isIP } from 'node:net'
import { experimental, status } from '@grpc/grpc-js'
import { splitAddress } from '../address.ts'
import { names } from '../names.ts'

const scheme = 'roundhouse'
/** A channel requests a lookup after every failed attempt to connect, and attempts to connect after every lookup. */
const pauseMs = 1_000

/** The target of a channel to `host:port`. */
export function targetOf(address: string): string {
  return isIP(splitAddress(address).host) === 0 ? `${scheme}:${address}` : address
}

class NameResolver implements experimental.Resolver {
  private readonly address: string
  private readonly listener: experimental.ResolverListener
  /** The pause that began with the latest lookup. */
  private pause: NodeJS.Timeout | null = null
  private isRequested = false
  /** Counts the calls of `destroy`, after which an idle channel may use the resolver again. */
  private generation = 0

  constructor(target: experimental.GrpcUri, listener: experimental.ResolverListener) {
    this.address = target.path
    this.listener = listener
  }

  static getDefaultAuthority(target: experimental.GrpcUri): string {
    return target.path
  }

  updateResolution(): void {
    this.isRequested = this.pause !== null
    if (this.isRequested) return
    this.pause = setTimeout(() => {
      this.pause = null
      if (this.isRequested) this.updateResolution()
    }, pauseMs).unref()
    void this.resolve()
  }

  destroy(): void {
    clearTimeout(this.pause ?? undefined)
    this.pause = null
    this.generation++
  }

  private async resolve(): Promise<void> {
    const { generation } = this
    const { host, port } = splitAddress(this.address)
    const endpoints = await names.resolveOrRecall(host).then(
      found =>
        experimental.statusOrFromValue(found.map(each => ({ addresses: [{ host: each.address, port }] }))),
      (error: Error) =>
        experimental.statusOrFromError<experimental.Endpoint[]>({
          code: status.UNAVAILABLE,
          details: error.message,
        }),
    )
    if (generation === this.generation) this.listener(endpoints, {}, null, '')
  }
}

experimental.registerResolver(scheme, NameResolver)
