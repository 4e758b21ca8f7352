/** Parses node addresses: `127.0.0.1:8081,8082`, a list of such strings, a bare host, or a host and a port. */
import { isBareNumber } from '../../base/net/address.ts'

/** The three nodes of `npm start`, followed by the default port of `serve`. */
export const defaultNodes = '127.0.0.1:8081,8082,8083,8080'
const defaultPort = 8080
const portMax = 65_535

export interface HostAndPort {
  readonly host: string
  readonly port?: number | string | undefined
}
export type Address = string | HostAndPort

/**
 * Returns each address as `host:port`, in order and without duplicates. IPv6 hosts are in brackets. A bare port belongs
 * to the preceding host, and a bare host gets port 8080. Throws TypeError.
 */
export function parseAddresses(given: Address | readonly Address[]): string[] {
  let host = '127.0.0.1'
  const items = [given].flat().flatMap(each => (typeof each === 'string' ? each.split(',') : [textOf(each)]))
  if (items.length === 0) throw new TypeError('at least one node address is required')
  const found = items.map(item => {
    const text = item.trim()
    const [, six, name, port] =
      /^(?:\[([0-9a-fA-F:.%]+)\]|([\p{L}\p{N}_][\p{L}\p{N}._-]*))(?::([0-9]{1,5}))?$/u.exec(
        /^[0-9]+$/.test(text) ? `${host}:${text}` : text,
      ) ?? []
    const number = Number(port ?? defaultPort)
    const isHost = six?.includes(':') ?? (name !== undefined && !isBareNumber(name))
    if (!isHost || number < 1 || number > portMax)
      throw new TypeError(
        `${JSON.stringify(text)} is not host:port, host or a port from 1 to ${portMax}, such as 127.0.0.1:8081 or [::1]:8081`,
      )
    host = six === undefined ? name! : `[${six}]`
    return `${host}:${number}`
  })
  return [...new Set(found)]
}

function textOf(given: HostAndPort): string {
  const { host, port } = given ?? {}
  if (typeof host !== 'string')
    throw new TypeError(
      `expected a string such as 127.0.0.1:8081 or { host, port }, got ${JSON.stringify(given)}`,
    )
  const name = host.includes(':') && !host.startsWith('[') ? `[${host}]` : host
  return port === undefined ? name : `${name}:${port}`
}
