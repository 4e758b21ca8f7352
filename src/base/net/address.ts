import { isIPv4 } from 'node:net'

/** Splits `host:port` and removes the brackets around an IPv6 host. */
export function splitAddress(address: string): { host: string; port: number } {
  const colon = address.lastIndexOf(':')
  return { host: address.slice(0, colon).replace(/^\[(.*)\]$/, '$1'), port: Number(address.slice(colon + 1)) }
}

/** True for a host such as `2`, `10.7` or `0x7f`. It is no name, and the resolver would expand it to an IPv4 address. */
export function isBareNumber(host: string): boolean {
  return !isIPv4(host) && host.split('.').every(part => /^(\d*|0x[\da-f]+)$/i.test(part))
}

/** The inverse of `splitAddress`. */
export function joinAddress({ host, port }: { readonly host: string; readonly port: number }): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}
