/** Checks the security settings against each other. The files that they name are checked in wire/auth/files.ts. */
import { isLoopback } from '../../base/net/networks.ts'
import { isUnspecified, splitAddress } from './forms.ts'
import type { Settings } from './table.ts'

const hasClientCa = ({ serverTlsCaFile, tlsCaPath }: Settings) => serverTlsCaFile !== '' || tlsCaPath !== ''

const authenticates = (settings: Settings) =>
  settings.usersFile !== '' || settings.aclPolicyFile !== '' || hasClientCa(settings)

export const servesOnlyLocalhost = (settings: Settings) =>
  settings.trustedNetworks.length === 0 && !authenticates(settings)

/** A security setting either takes effect or stops the start. */
export function ineffectiveSettings(settings: Settings): string[] {
  const { trustedNetworks, usersFile, aclPolicyFile, peerTlsCertFile, backupKeyFile, backupDir } = settings
  const errors: string[] = []
  if (trustedNetworks.length > 0 && aclPolicyFile === '' && (usersFile !== '' || hasClientCa(settings)))
    errors.push(
      'trusted_networks has no effect, because every caller needs a password or a certificate, and no address is blocked: remove it, or give the user anonymous rights in acl_policy_file',
    )
  if (peerTlsCertFile !== '' && !hasClientCa(settings))
    errors.push(
      'peer_tls_cert_file has no effect, because no node requests the certificates of its callers: set server_tls_ca_file or tls_ca_path',
    )
  if (backupKeyFile !== '' && backupDir === '')
    errors.push('backup_key_file has no effect without backup_dir: it encrypts only backups and archives')
  return errors
}

const isLocal = (host: string) => host === 'localhost' || isLoopback(host)

/**
 * Finds settings with which a node starts, but rejects callers that it is probably meant to serve. That is an error if the
 * settings mention a load balancer or another address and nothing admits it, and otherwise a warning.
 */
export function missingTrust(
  settings: Settings,
  allowsAnonymous: boolean,
): { errors: string[]; notes: string[] } {
  const { host, seed, clusterDns, advertiseAddr, advertiseClientAddr } = settings
  const isAuthenticated = authenticates(settings)
  const hasBalancer = settings.balancerPort !== 0
  if (settings.trustedNetworks.length > 0 || (isAuthenticated && !allowsAnonymous))
    return { errors: [], notes: [] }
  if (isLocal(host) && !hasBalancer) return { errors: [], notes: [] }
  const missing = 'trusted_networks (TRUSTED_NETWORKS) is not set'
  if (isAuthenticated)
    return {
      errors: [],
      notes: [`${missing}, so the rules for anonymous apply only to direct connections to localhost`],
    }
  const text = `${missing}, and without authentication a node serves only direct connections to localhost: list the networks of its clients, proxies and peers, or set users_file or tls_ca_path`
  const hosts = [...seed, clusterDns, advertiseAddr, advertiseClientAddr].flatMap(
    each => splitAddress(each)?.host ?? [],
  )
  const isNetworked = !isUnspecified(host) || !hosts.every(isLocal)
  return hasBalancer || (isNetworked && settings.peerSecretFile === '')
    ? { errors: [text], notes: [] }
    : { errors: [], notes: [text] }
}
