/**
 * The value types of settings: names, bounded numbers, durations (`10s`), sizes (`64MiB`) and addresses. Each form
 * parses a string and formats a value so that it parses again.
 */

import { isIP } from 'node:net'
import { formatDuration, formatSize, parseDuration, parseSize } from '../../base/lib/units.ts'
import { isBareNumber } from '../../base/net/address.ts'
import { isIn, localSubnets } from '../../base/net/networks.ts'

/** The syntax of a value. `parse` returns undefined for invalid input. `accepted` completes the phrase "is not …". */
export interface Form<T> {
  readonly name: 'string' | 'integer' | 'duration' | 'size' | 'list' | 'boolean' | 'address'
  readonly accepted: string
  parse(text: string): T | undefined
  /** The inverse of `parse`. */
  format(value: T): string
}

export function text(accepted: string, pattern: RegExp): Form<string> {
  return {
    name: 'string',
    accepted,
    parse: value => (pattern.test(value) ? value : undefined),
    format: value => value,
  }
}

/** Case-insensitive, so INFO works too. The values must be lowercase. */
export function oneOf<T extends string>(...values: readonly T[]): Form<T> {
  return {
    name: 'string',
    accepted: `one of ${values.join(', ')}`,
    parse: value => values.find(each => each === value.toLowerCase()),
    format: value => value,
  }
}

export function someOf<T extends string>(...values: readonly T[]): Form<readonly T[]> {
  return {
    name: 'list',
    accepted: `a comma-separated list of ${values.join(', ')}`,
    parse: value => {
      const given = value.split(',').flatMap(each => each.trim().toLowerCase() || [])
      const known = values.filter(each => given.includes(each))
      return known.length === new Set(given).size ? known : undefined
    },
    format: value => value.join(','),
  }
}

export function integer(min: number, max: number): Form<number> {
  return {
    name: 'integer',
    accepted: `an integer from ${min} to ${max}`,
    parse: value => within(/^[0-9]{1,15}$/.test(value) ? Number(value) : undefined, min, max),
    format: String,
  }
}

export function powerOfTwo(min: number, max: number): Form<number> {
  return {
    name: 'integer',
    accepted: `a power of two from ${min} to ${max}`,
    parse: value => {
      const number = integer(min, max).parse(value)
      return number !== undefined && Number.isInteger(Math.log2(number)) ? number : undefined
    },
    format: String,
  }
}

/** Lists up to three of the candidates that lie within the range. */
function examples(
  candidates: readonly string[],
  parse: (text: string) => number | undefined,
  min: string,
  max: string,
): string {
  const valid = candidates
    .filter(each => within(parse(each), parse(min)!, parse(max)!) !== undefined)
    .slice(0, 3)
  const last = valid.pop() ?? min
  return valid.length === 0 ? last : `${valid.join(', ')} or ${last}`
}

/** Milliseconds, written `250ms`, `1.5s`, `15m`, `1h30m`; a bare 0 needs no unit. */
export function duration(min: string, max: string, zero?: string): Form<number> {
  const accepted = `a duration from ${min} to ${max}, such as ${examples(['250ms', '10s', '5m', '1h30m'], parseDuration, min, max)}`
  return {
    name: 'duration',
    accepted: zero === undefined ? accepted : `${accepted}; or 0 for ${zero}`,
    parse: value => {
      const ms = parseDuration(value)
      return ms === 0 && zero !== undefined ? 0 : within(ms, parseDuration(min)!, parseDuration(max)!)
    },
    format: formatDuration,
  }
}

/** Like `duration`, but a bare number means seconds. */
export function secondsOrDuration(min: string, max: string): Form<number> {
  const form = duration(min, max)
  return {
    ...form,
    accepted: `${form.accepted}; or a number of seconds`,
    parse: value => form.parse(/^[0-9]{1,9}$/.test(value) ? `${value}s` : value),
  }
}

/** Bytes, written `512MiB`, `4KiB`; a bare number is bytes. */
export function size(min: string, max: string): Form<number> {
  return {
    name: 'size',
    accepted: `a size from ${min} to ${max}, such as ${examples(['64KiB', '512MiB', '2GiB'], parseSize, min, max)}`,
    parse: value => within(parseSize(value), parseSize(min)!, parseSize(max)!),
    format: formatSize,
  }
}

const yes = ['true', '1', 'yes', 'on']
const no = ['false', '0', 'no', 'off']
export const boolean: Form<boolean> = {
  name: 'boolean',
  accepted: 'true or false',
  parse: value =>
    yes.includes(value.toLowerCase()) ? true : no.includes(value.toLowerCase()) ? false : undefined,
  format: String,
}

/**
 * A boolean, or the ID of the node that bootstraps the cluster, which lets all nodes share the same settings. The ID
 * must contain a digit, as pod names and numbered nodes do, so that a misspelled `true` is not taken for one.
 */
export const bootstrapForm: Form<boolean | string> = {
  name: 'boolean',
  accepted: 'true, false, or the ID of the node that bootstraps the cluster (it must contain a digit)',
  parse: value =>
    boolean.parse(value) ?? (/^(?=.*\d)[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/.test(value) ? value : undefined),
  format: String,
}

/** The host part of an address: a DNS name, an IPv4 address, or an IPv6 address without brackets. */
const hostPattern = /^([A-Za-z0-9]([A-Za-z0-9._-]{0,252})|[0-9A-Fa-f:]*:[0-9A-Fa-f:.]*)$/

/** `0` is a common way to listen on all interfaces. */
const isHost = (value: string) =>
  hostPattern.test(value) && (value.includes(':') ? isIP(value) === 6 : value === '0' || !isBareNumber(value))

export const host: Form<string> = {
  name: 'string',
  accepted: 'a host name or an IP address',
  parse: value => (isHost(value) ? value : undefined),
  format: value => value,
}

/** `host:port`, `[::1]:8080`, or a bare host, which gets this node's port. The unspecified address is rejected. */
export const address: Form<string> = {
  name: 'address',
  accepted:
    'a reachable host:port, such as node1:8080, 10.0.0.7:8080 or [fd00::7]:8080 (0.0.0.0 is not allowed)',
  parse: value => {
    const parts = splitAddress(value)
    return parts === undefined || isUnspecified(parts.host) ? undefined : value
  },
  format: value => value,
}

/** `itemsOf` splits a value, and `isValid` checks each item. */
function list(
  accepted: string,
  itemsOf: (value: string) => string[],
  isValid: (item: string) => boolean,
): Form<readonly string[]> {
  return {
    name: 'list',
    accepted: `a comma-separated list of ${accepted}`,
    parse: value => [itemsOf(value)].find(items => items.every(isValid)),
    format: value => value.join(','),
  }
}

const allItems = (value: string) => value.split(',').map(item => item.trim())
const filledItems = (value: string) => allItems(value).filter(item => item !== '')

export const addresses = list(
  'addresses, such as node1:8080,node2:8080',
  allItems,
  item => address.parse(item) !== undefined,
)

export const networks = list(
  'IP addresses or CIDR blocks, such as 10.244.0.0/16,fd00::/64',
  filledItems,
  isNetwork,
)

export const trustedNetworks = list(
  `IP addresses, CIDR blocks or ${localSubnets}, such as 10.0.0.0/24,fd00::/64`,
  filledItems,
  item => item === localSubnets || (isNetwork(item) && !hasIPv4Prefix(item)),
)

/** The prefix of `::ffff:10.0.0.0/8` counts from the start of the IPv6 address, so that range holds every IPv4 address. */
function hasIPv4Prefix(network: string): boolean {
  const [address, prefix = '128'] = network.split('/') as [string, string?]
  return isIP(address) === 6 && Number(prefix) < 96 && isIn(['::ffff:0:0/96'], address)
}

function isNetwork(value: string): boolean {
  const [, address = '', prefix = '0'] = /^([^/%]+)(?:\/(\d{1,3}))?$/.exec(value) ?? []
  return isIP(address) !== 0 && Number(prefix) <= (isIP(address) === 4 ? 32 : 128)
}

export const masterNames = list(
  'names in printable ASCII without spaces, such as mymaster,gitlab-redis',
  filledItems,
  name => /^[!-~]+$/.test(name),
)

export const hostNames = list(
  'host names, such as db.example.com,.corp.example (a leading dot matches subdomains)',
  value => allItems(value.toLowerCase()),
  item => hostPattern.test(item.replace(/^\./, '')),
)

/** Splits `host:port`, `host`, `[v6]:port` or `[v6]`. Returns undefined for anything else. */
export function splitAddress(value: string): { host: string; port: number | undefined } | undefined {
  const match = /^(?:\[([0-9A-Fa-f.]*:[0-9A-Fa-f:.]*)\]|([^:[\]\s]+))(?::([0-9]{1,5}))?$/.exec(value)
  const name = match?.[1] ?? match?.[2]
  if (match === null || name === undefined || !isHost(name)) return undefined
  if (match[3] === undefined) return { host: name, port: undefined }
  const port = within(Number(match[3]), 1, 65_535)
  return port === undefined ? undefined : { host: name, port }
}

/** A listen address: `host:port`, `host` or `:port`. Without a host, it means all interfaces. */
export const bindAddress: Form<string> = {
  name: 'address',
  accepted: 'host:port, host or :port, such as 0.0.0.0:8080, 127.0.0.1 or :8080',
  parse: value => (splitBindAddress(value) === undefined ? undefined : value),
  format: value => value,
}

export function splitBindAddress(value: string): { host: string; port: number | undefined } | undefined {
  return splitAddress(value.startsWith(':') ? `0.0.0.0${value}` : value)
}

export function joinAddress(host: string, port: number): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}

/** True for a wildcard address, which can be listened on but not dialed. */
export function isUnspecified(host: string): boolean {
  return host === '0.0.0.0' || /^[0:]+$/.test(host)
}

function within(value: number | undefined, min: number, max: number): number | undefined {
  return value !== undefined && Number.isSafeInteger(Math.ceil(value)) && value >= min && value <= max
    ? value
    : undefined
}
