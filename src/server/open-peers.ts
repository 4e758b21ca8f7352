import { hasCode, RoundhouseError } from '../base/errors.ts'
import { resultOr, systemClock } from '../base/lib/clock.ts'
import { deferred } from '../base/lib/deferred.ts'
import type { Logger } from '../base/lib/logger.ts'
import { systemRandom } from '../base/lib/prng.ts'
import { names } from '../base/net/names.ts'
import { CertificateWatch } from '../base/net/tls/certificate-watch.ts'
import { namesHost } from '../base/net/tls/certificates.ts'
import { loadNodeCertificates, pathsOf } from '../base/net/tls/node-certificates.ts'
import { isUntrusted, tlsProblem } from '../base/net/tls/problem.ts'
import type { Node } from '../cluster/node/node.ts'
import { openAccess } from '../wire/auth/files.ts'
import { Admission, type Verdict } from '../wire/peer/admission.ts'
import { ClusterName } from '../wire/peer/cluster-name.ts'
import { OldReleases } from '../wire/peer/old-releases.ts'
import { type NodeCredentials, nodeCredentials } from '../wire/peer/tls.ts'
import { GrpcPeers } from '../wire/peer/transport.ts'
import { joinAddress, splitAddress } from './config/forms.ts'
import { tlsFilesOf } from './config/settings.ts'
import type { Settings } from './config/table.ts'
import { type Closer, identityOf, type Startup } from './startup.ts'

/** The interval between DNS lookups of the cluster name. Startup waits at most `firstLookupMsMax` for the first. */
const clusterNameLookupMs = 10_000
const firstLookupMsMax = 2_000

export type Security = Awaited<ReturnType<typeof openSecurity>>

export async function openSecurity({ settings, log, opened, failures }: Startup) {
  const dns = splitAddress(settings.clusterDns)
  const clusterName = dns === undefined ? null : new ClusterName(dns.host, name => names.resolve(name))
  const discoverSeeds =
    clusterName &&
    (async () =>
      (await clusterName.refresh()).map(address => joinAddress(address, dns?.port ?? settings.port)))
  const tls = await openTls(settings, log, opened, clusterName)
  const haveCertificates = tls?.areCallersChecked === true
  const access = await openAccess({
    paths: settings,
    haveCertificates,
    forbidden: settings.forbid,
    nodeId: settings.nodeId,
    clock: systemClock,
    random: systemRandom,
    log,
  })
  opened.push(() => access.close())
  failures.push(() => access.auditFailure())
  return { tls, haveCertificates, access, discoverSeeds, clusterName }
}

/** `node` returns null until the node exists. */
export function openPeers(startup: Startup, { tls, access, clusterName }: Security, node: () => Node | null) {
  const { settings, log, memory, directory, opened } = startup
  /** The peers that reject this node because they have access rules and it has none. Such a node would expose its data to any client. */
  const rejectingPeers = new Set<string>()
  const rejectedByMajority = deferred<void>()
  const admission = new Admission(systemClock)
  const onVerdict = (address: string, verdict: Verdict, error: unknown) => {
    if (admission.note(address, verdict) && verdict === 'rejected')
      log.error('a peer does not accept this node: compare their security settings', {
        address,
        why: (error as Error).message,
      })
    if (verdict === 'accepted') rejectingPeers.delete(address)
    if (access.control?.hasRules === true || !hasCode(error, 'NOT_A_PEER')) return
    rejectingPeers.add(address)
    // Require a majority, so that rules can be rolled out one node at a time.
    if (2 * rejectingPeers.size > (node()?.status().nodes.length ?? 1) - 1) rejectedByMajority.resolve()
  }
  /** The last TLS problem logged for each peer or seed address. */
  const tlsProblems = new Map<string, string>()
  const peers = new GrpcPeers({
    identity: identityOf(directory),
    addressOf: id => node()?.nodes.addressOf(id) ?? null,
    nodeAt: address => node()?.nodes.nodeAt(address) ?? null,
    clock: systemClock,
    random: systemRandom,
    ...(tls === null ? {} : { credentials: tls.channel }),
    queuedBytesMax: memory.plan.linkBytes,
    proofs: access.peerProofs,
    onVerdict,
    oldReleases: new OldReleases(log),
    isUntrusted: async address => {
      const { host, port = settings.port } = splitAddress(address)!
      const nodes = node()?.nodes
      if (tls === null || nodes === undefined) return false
      const hosts = nodes.others.flatMap(id => splitAddress(nodes.lastAddressOf(id) ?? '')?.host ?? [])
      return isUntrusted(host, port, tls.certificates(), nodes.nodeAt(address), hosts)
    },
    explain: async address => {
      const { host, port = settings.port } = splitAddress(address)!
      const why = await tlsProblem(host, port, tls?.certificates() ?? null, clusterName?.nameOf(host))
      // Connections are retried constantly, so log each configuration problem only once.
      if (why !== null && tlsProblems.get(address) !== why)
        log.warn('a TLS problem prevents connecting to a peer', { address, why })
      if (why !== null) tlsProblems.set(address, why)
      return why
    },
    onLost: (peer, address, why) => log.info('lost the connection to a peer', { peer, address, why }),
  })
  opened.push(() => peers.close())
  return { peers, admission, rejectedByMajority: rejectedByMajority.promise }
}

/** Returns null if TLS is off. */
async function openTls(
  settings: Settings,
  log: Logger,
  opened: Closer[],
  clusterName: ClusterName | null,
): Promise<NodeCredentials | null> {
  const files = tlsFilesOf(settings)
  if (files === null) return null
  const watch = await CertificateWatch.start(
    {
      paths: pathsOf(files),
      load: () => loadNodeCertificates(files, systemClock.wall()),
      clock: systemClock,
      log,
    },
    problems => new RoundhouseError('CONFIG', { mistakes: problems.map(each => `TLS: ${each}`) }),
  )
  opened.push(() => watch.close())
  if (clusterName !== null) opened.push(await keepResolving(clusterName, log))
  const tls = nodeCredentials(watch, host => clusterName?.nameOf(host) ?? null)
  const [own] = watch.current.server.chain
  for (const address of new Set([settings.advertiseAddr, settings.advertiseClientAddr])) {
    const { host } = splitAddress(address)!
    if (own === undefined || namesHost(own, host)) continue
    log.warn('the certificate does not name the advertised address: other nodes will reject it', {
      address,
      certificate: files.server.cert,
      names: own.subjectAltName ?? 'none',
    })
  }
  log.info('TLS is on', {
    certificate: files.server.cert,
    valid_to: own && new Date(own.validTo).toISOString(),
    client_ca: files.server.ca || 'none',
  })
  return tls
}

/** Resolves the name periodically. Addresses from the latest lookup may authenticate with a certificate for it. */
async function keepResolving(name: ClusterName, log: Logger): Promise<() => void> {
  const refresh = () =>
    name.refresh().then(
      () => {},
      (error: Error) => log.debug('the cluster name could not be resolved', { error: error.message }),
    )
  const timer = setInterval(() => void refresh(), clusterNameLookupMs).unref()
  await resultOr(refresh(), null, systemClock, firstLookupMsMax)
  return () => clearInterval(timer)
}
