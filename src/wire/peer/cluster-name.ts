/**
 * The DNS name of the whole cluster (CLUSTER_DNS) and its addresses as of the last lookup. A certificate cannot list
 * future addresses, so a host found through this name may present a certificate for the name instead. The certificate
 * must still be issued by the cluster's CA and identify the node.
 */
import type { LookupAddress } from 'node:dns'

export class ClusterName {
  private readonly name: string
  private readonly lookup: (name: string) => Promise<readonly Pick<LookupAddress, 'address'>[]>
  private behind: ReadonlySet<string> = new Set()

  constructor(name: string, lookup: ClusterName['lookup']) {
    this.name = name
    this.lookup = lookup
  }

  /** Resolves the name. If the lookup fails, the promise rejects and the previous addresses stay in effect. */
  async refresh(): Promise<readonly string[]> {
    const found = (await this.lookup(this.name)).map(({ address }) => address)
    this.behind = new Set(found)
    return found
  }

  /** Returns the alternative name that this host's certificate may match, or null if there is none. */
  nameOf(host: string): string | null {
    return this.behind.has(host) ? this.name : null
  }
}
