/**
 * The hosts that are reached without a proxy, whether they are buckets or nodes. `proxy-from-env`, which `proxy-agent` uses too, ignores
 * three common kinds of item, and would send those calls to the proxy: `10.0.0.0/8`, `::1`, and `example.com` for its subdomains.
 */

import { isIP, isIPv6 } from 'node:net'
import { splitAddress } from './address.ts'
import { isIn } from './networks.ts'

const withoutBrackets = (host: string) => host.replace(/^\[|\]$/g, '')

export const exemptionsIn = (env: NodeJS.ProcessEnv) => env.no_proxy || env.NO_PROXY || ''

/** An item of the list is `*`, a domain with its subdomains, an address or a CIDR range. A domain or address may have a port. */
export function isExempt(list: string, host: string, port: number): boolean {
  return list
    .toLowerCase()
    .split(/[\s,]+/)
    .some(item => {
      const [, network = '', bits] = /^(.*)\/(\d+)$/.exec(item) ?? []
      if (isIP(network) && Number(bits) <= (isIPv6(network) ? 128 : 32)) return isIn([item], host)
      const bare = isIPv6(item) ? item : item.replace(new RegExp(`:${port}$`), '')
      const name = withoutBrackets(bare).replace(/^\*?\./, '')
      return item === '*' || (name !== '' && (host === name || (!isIP(host) && host.endsWith(`.${name}`))))
    })
}

/** The option for a gRPC channel. By itself, grpc-js ignores `NO_PROXY`, and items with a wildcard, a space or a port. */
export function proxyOptionFor(address: string, env = process.env) {
  const { host, port } = splitAddress(address.toLowerCase())
  return { 'grpc.enable_http_proxy': isExempt(env.no_grpc_proxy || exemptionsIn(env), host, port) ? 0 : 1 }
}
