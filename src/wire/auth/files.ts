/**
 * Loads the users, model, policy and peer secret files, and reloads them when they change.
 *
 * A reload with an error grants nothing new. Its revocations still apply, so that a typo in another line or file cannot keep a
 * removed user logged in.
 */
import { createHash } from 'node:crypto'
import { RoundhouseError } from '../../base/errors.ts'
import { textOf } from '../../base/lib/saved-text.ts'
import { systemReason } from '../../base/lib/system-reason.ts'
import type { StreamService } from '../../cluster/node/streams/streams.ts'
import { AccessControl, type AccessFiles } from './access.ts'
import { type AuditOptions, AuditTrail } from './audit.ts'
import { intersectRules, loadRules } from './casbin.ts'
import { accessEvents } from './events.ts'
import { noPeerProof, peerProofByCertificate, proofOf, proofWithoutRulesOf } from './peer-proof.ts'
import { type PeerSecrets, readPeerSecrets, secretLengthMin } from './rules/peer-secrets.ts'
import { readUsers, remainingUsers } from './rules/users.ts'
import { type Contents, contentsOf, versionOf, watchFiles } from './watched-files.ts'

/** File paths and the name of the audit stream. An empty string means not set. */
export interface AccessPaths {
  readonly usersFile: string
  readonly aclModelFile: string
  readonly aclPolicyFile: string
  readonly peerSecretFile: string
  readonly auditStream: string
  /** Only checked against the policy here. */
  readonly trustedNetworks?: readonly string[]
}

export interface Access {
  /** Null if there are no users, rules or peer secrets. */
  readonly control: AccessControl | null
  /** The proofs that this node may send with a call to a peer, the preferred one first. */
  peerProofs(): readonly string[]
  /** Identifies the rules and restrictions in force, for comparison between nodes. Empty if there are none. */
  digest(): string
  /** The kinds of files that have changed and could not be reloaded. */
  failedReloads(): readonly string[]
  /** See `AuditTrail.failure`. */
  auditFailure(): string | null
  /** Starts writing the audit stream. Called once the node is running. */
  open(streams: StreamService, clusterMs: () => number): void
  /** See `AuditTrail.flush`. Called after the last calls, while the node can still write. */
  flushAudit(): Promise<void>
  close(): void
}

interface Options extends Omit<AuditOptions, 'stream'> {
  readonly paths: AccessPaths
  /** True if callers are verified against a CA, so peers can authenticate with certificates. */
  readonly haveCertificates: boolean
  /** The operations that the node forbids to every caller. */
  readonly forbidden?: readonly string[]
}

/** Returns every error that `openAccess` would report for these settings, and whether the policy has rights for `anonymous`. */
export async function checkAccess(paths: AccessPaths, haveCertificates: boolean) {
  const { problems, first } = await loadAll(paths, haveCertificates)
  return { problems, allowsAnonymous: first?.files.rules?.names.has('anonymous') === true }
}

async function loadAll(paths: AccessPaths, haveCertificates: boolean) {
  const { usersFile, aclModelFile, aclPolicyFile, peerSecretFile, auditStream } = paths
  const problems: string[] = []
  const secretContents = await contentsOf([peerSecretFile])
  const secrets = secretsIn(peerSecretFile, secretContents, problems)
  const hasRules = usersFile !== '' || aclPolicyFile !== ''
  if (aclModelFile !== '' && aclPolicyFile === '') problems.push('acl_model_file requires acl_policy_file')
  if (hasRules && peerSecretFile === '' && !haveCertificates)
    problems.push(
      'users and rules require nodes to authenticate each other, or any caller could pose as a node: give all nodes the same peer_secret_file, or certificates with a CA (tls_ca_path)',
    )
  if (auditStream !== '' && !hasRules)
    problems.push('audit_stream requires users_file or acl_policy_file, which identify the callers')
  const contents = await contentsOf(pathsOf(paths))
  const first = hasRules ? await load(paths, contents) : null
  if (paths.trustedNetworks?.length && first?.files.rules?.rightsOf('anonymous') === null)
    problems.push(
      'trusted_networks has no effect, because acl_policy_file has no rule for the user anonymous, and no address is blocked: remove it, or add such a rule',
    )
  return { secrets, secretContents, first, contents, problems: problems.concat(first?.problems ?? []) }
}

const noProofs = [noPeerProof]
const certificateProofs = [peerProofByCertificate]

/** Rejects with CONFIG, listing every error. */
export async function openAccess(options: Options): Promise<Access> {
  const { paths, haveCertificates, clock, log } = options
  const { auditStream } = paths
  const { secrets, secretContents, first, contents, problems } = await loadAll(paths, haveCertificates)
  if (problems.length > 0) throw new RoundhouseError('CONFIG', { mistakes: problems })
  // Without restrictions, the digest must equal that of earlier releases.
  const forbidden = options.forbidden?.join() ?? ''
  const bareDigest = forbidden && digestOf(forbidden)
  if (first === null && secrets === null)
    return {
      control: null,
      peerProofs: () => noProofs,
      digest: () => bareDigest,
      failedReloads: () => [],
      auditFailure: () => null,
      open: () => {},
      flushAudit: async () => {},
      close: () => {},
    }

  const proofsOf = ({ secrets, shortLines }: PeerSecrets) => {
    const text = `lines of the peer secret file with fewer than ${secretLengthMin} characters are not secrets`
    if (shortLines.length > 0) log.warn(text, { lines: shortLines.join() })
    const sent = secrets.map(first === null ? proofWithoutRulesOf : proofOf)
    // A node without rules accepts those that have them, so that rules can be added to one node after the other.
    return { sent, accepted: first === null ? [...sent, ...secrets.map(proofOf)] : sent }
  }
  let proofs = secrets === null ? null : proofsOf(secrets)
  let inForce = first?.files ?? { users: null, rules: null }
  let validPolicy = first?.policyText ?? ''
  const audit = auditStream === '' ? null : new AuditTrail({ ...options, stream: auditStream })
  const onEvent = accessEvents(clock, log, audit)
  const control = new AccessControl(
    inForce,
    proofs?.accepted ?? [],
    onEvent,
    auditStream === '' ? null : auditStream,
  )
  let digest = first === null ? bareDigest : digestOf(first.text + forbidden)
  const reloadRules = async (changed: Contents) => {
    const loaded = await load(paths, changed)
    const { files, text, problems } = loaded
    const isValid = problems.length === 0
    if (files.rules !== null) validPolicy = loaded.policyText!
    inForce = isValid ? files : await narrow(inForce, validPolicy, loaded)
    // After an error, the rules in force depend on the previous ones, so the digest does too.
    digest = digestOf(isValid ? text + forbidden : digest + text)
    control.replace(inForce)
    const what = isValid ? `reloaded the files, ${digest}` : 'rejected the changed files'
    onEvent({ event: 'rules', who: options.nodeId, what, ...(isValid ? {} : { error: problems[0]! }) })
    return problems
  }
  const reloadSecrets = (changed: Contents) => {
    const problems: string[] = []
    const read = secretsIn(paths.peerSecretFile, changed, problems)
    if (read === null) return problems
    proofs = proofsOf(read)
    control.replacePeerProofs(proofs.accepted)
    onEvent({ event: 'rules', who: options.nodeId, what: 'reloaded the peer secrets' })
    return problems
  }
  const watched = [
    { name: 'users and rules', paths: pathsOf(paths), contents, reload: reloadRules },
    { name: 'peer secrets', paths: [paths.peerSecretFile], contents: secretContents, reload: reloadSecrets },
  ]
  const watch = watchFiles(watched, clock, log)
  const close = () => {
    watch.close()
    audit?.close()
    control.close()
  }
  const open: Access['open'] = (streams, clusterMs) => audit?.open(streams, clusterMs)
  const peerProofs = () => proofs?.sent ?? certificateProofs
  const auditFailure = () => audit?.failure ?? null
  const flushAudit = async () => audit?.flush()
  return {
    control,
    peerProofs,
    digest: () => digest,
    failedReloads: watch.failed,
    auditFailure,
    open,
    flushAudit,
    close,
  }
}

/** Applies the revocations in `next`, and none of its grants. `validPolicy` is the latest policy that had no errors. */
async function narrow(old: AccessFiles, validPolicy: string, next: Loaded): Promise<AccessFiles> {
  const { files, usersText, modelText, policyText } = next
  let { users, rules } = old
  if (files.users !== null) users = new Map([...files.users].filter(([name]) => old.users?.has(name)))
  else if (users !== null && typeof usersText === 'string') users = remainingUsers(users, usersText)
  if (rules !== null && typeof policyText === 'string' && modelText !== undefined) {
    const repaired = files.rules === null ? await loadRules(modelText, policyText, validPolicy) : null
    const remaining = repaired?.ok === true ? repaired.value : files.rules
    if (remaining !== null) rules = intersectRules(rules, remaining)
  }
  return { users, rules }
}

/** Short enough to be sent with every heartbeat. */
function digestOf(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 12)
}

/** Returns null if the file is not configured or not valid. */
function secretsIn(path: string, [found = null]: Contents, problems: string[]): PeerSecrets | null {
  if (found === null) return null
  if (found instanceof Error) {
    problems.push(`peer_secret_file: ${found.message}`)
    return null
  }
  const read = readPeerSecrets(found.toString())
  if (read.secrets.length > 0) return read
  problems.push(
    `peer_secret_file: ${path} has fewer than ${secretLengthMin} characters; \`openssl rand -base64 32\` generates one`,
  )
  return null
}

interface Loaded {
  /** A file that is not configured or not valid is null. */
  readonly files: AccessFiles
  readonly problems: readonly string[]
  /** The contents of all files, for comparison. */
  readonly text: string
  /** Each text is null if its file is not configured, and undefined if it cannot be read. */
  readonly usersText: string | null | undefined
  readonly modelText: string | null | undefined
  readonly policyText: string | null | undefined
}

const pathsOf = (paths: AccessPaths) => [paths.usersFile, paths.aclModelFile, paths.aclPolicyFile]

async function load(paths: AccessPaths, contents: Contents): Promise<Loaded> {
  const problems: string[] = []
  const [usersText, modelText, policyText] = contents.map((found, i) => {
    if (!(found instanceof Error)) return found === null ? null : decode(found)
    problems.push(`${pathsOf(paths)[i]}: cannot be read: ${systemReason(found)}`)
    return undefined
  })
  const users = typeof usersText === 'string' ? readUsers(usersText) : null
  const hasPolicy = typeof policyText === 'string' && modelText !== undefined
  const rules = hasPolicy ? await loadRules(modelText, policyText) : null
  if (users?.ok === false) for (const each of users.problems) problems.push(`${paths.usersFile}: ${each}`)
  if (rules?.ok === false) for (const each of rules.problems) problems.push(`${paths.aclPolicyFile}: ${each}`)
  const files = { users: users?.ok ? users.value : null, rules: rules?.ok ? rules.value : null }
  for (const name of files.users?.keys() ?? [])
    if (files.rules?.roles.has(name))
      problems.push(`${name} is both a user and a role, which Casbin cannot tell apart: rename one`)
  return { files, problems, text: versionOf(contents), usersText, modelText, policyText }
}

function decode(bytes: Buffer): string {
  try {
    return textOf(bytes)
  } catch {
    // Invalid UTF-8 is harmless in a comment. The parsers reject it anywhere else, with the line number.
    return bytes.toString()
  }
}
