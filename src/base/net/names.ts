/**
 * The one place where a node resolves host names. It uses the system's resolver, which honors the hosts file and search
 * domains, but whose lookups can take many seconds and cannot be canceled. Callers therefore share one lookup per name.
 */
import { ADDRCONFIG, type LookupAddress } from 'node:dns'
import { lookup } from 'node:dns/promises'
import { isIP, type LookupFunction } from 'node:net'
import { type Clock, resultOr, systemClock } from '../lib/clock.ts'

export type Lookup = (name: string) => Promise<readonly LookupAddress[]>

/** Runs on the threads of libuv, which keeps half of them free for the disk. */
export const lookupInProcess: Lookup = name => lookup(name, { all: true })

/** A dial waits this long for a lookup before it uses the previous result. */
const patienceMs = 50
/** Beyond this many names, the result that was confirmed longest ago is forgotten. */
const namesMax = 4_096

export class Names {
  lookup: Lookup
  private readonly clock: Clock
  private readonly inFlight = new Map<string, Promise<readonly LookupAddress[]>>()
  private readonly latest = new Map<string, readonly LookupAddress[]>()

  constructor(lookup: Lookup, clock: Clock) {
    this.lookup = lookup
    this.clock = clock
  }

  /** Returns the name's current addresses, however long that takes. Rejects with the resolver's error. */
  resolve(name: string): Promise<readonly LookupAddress[]> {
    const family = isIP(name)
    if (family !== 0) return Promise.resolve([{ address: name, family }])
    const found = this.inFlight.get(name) ?? this.lookUp(name).finally(() => this.inFlight.delete(name))
    this.inFlight.set(name, found)
    return found
  }

  /**
   * Like `resolve`, but returns the previous addresses if the lookup is slow or fails, so that a cluster outlives its DNS.
   * Another machine may have those addresses by now. The caller must check whom it has reached.
   */
  resolveOrRecall(name: string): Promise<readonly LookupAddress[]> {
    const previous = this.latest.get(name)
    const found = this.resolve(name)
    return previous === undefined ? found : resultOr(found, previous, this.clock, patienceMs)
  }

  private async lookUp(name: string): Promise<readonly LookupAddress[]> {
    const addresses = await this.lookup(name)
    this.latest.delete(name)
    this.latest.set(name, addresses)
    if (this.latest.size > namesMax) this.latest.delete(this.latest.keys().next().value!)
    return addresses
  }
}

export const names = new Names(lookupInProcess, systemClock)

/**
 * For distant hosts. ADDRCONFIG omits the IP versions that this machine has no address of, for which Node.js would abandon a usable
 * address after 250 ms. It does not suit the names of nodes, because it also omits or rewrites the loopback addresses of those versions.
 */
const distantNames = new Names(name => lookup(name, { all: true, hints: ADDRCONFIG }), systemClock)

/** Returns the distinct IP addresses of a host, or none if the lookup fails. */
export async function addressesOf(host: string): Promise<string[]> {
  return [...new Set((await names.resolve(host).catch(() => [])).map(({ address }) => address))]
}

/** The `lookup` options of a socket that connects to a node, and of one that cannot check whom it has reached. */
export const lookupNode = socketLookup(name => names.resolveOrRecall(name))
export const lookupHost = socketLookup(name => distantNames.resolve(name))

function socketLookup(resolve: Lookup): LookupFunction {
  return (name, { all }, done) =>
    void resolve(name).then(
      found => (all === true ? done(null, [...found]) : done(null, found[0]!.address, found[0]!.family)),
      (error: NodeJS.ErrnoException) => done(error, []),
    )
}
