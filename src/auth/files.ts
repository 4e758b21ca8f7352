/**
 * Loads the users, model and policy files, and reloads them when they change. They are polled every second, because mounted
 * secrets change through nested symbolic links, which file events miss.
 *
 * A reload with an error grants nothing new. Revocations in a file that is itself valid still apply, so that a typo in the
 * policy cannot keep a removed user logged in.
 */
import { createHash } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { RoundhouseError } from '../errors.ts'
import type { Clock } from '../lib/clock.ts'
import type { Logger } from '../lib/logger.ts'
import type { Random } from '../lib/prng.ts'
import { textOf } from '../lib/saved-text.ts'
import { systemReason } from '../lib/system-reason.ts'
import type { StreamService } from '../node/streams/ports.ts'
import { AccessControl, type AccessFiles } from './access.ts'
import { AuditTrail } from './audit.ts'
import { intersectRules, loadRules } from './casbin.ts'
import { accessEvents } from './events.ts'
import { peerProofByCertificate, proofOf } from './peer-proof.ts'
import { readUsers } from './rules/users.ts'

const pollMs = 1_000
/** Interval at which the log repeats that the files have errors. */
const remindMs = 60_000
const secretBytesMin = 16

/** File paths and the name of the audit stream. An empty string means not set. */
export interface AccessPaths {
  readonly usersFile: string
  readonly aclModelFile: string
  readonly aclPolicyFile: string
  readonly peerSecretFile: string
  readonly auditStream: string
}

export interface Access {
  /** Null if there are no users or rules: every caller that TLS admits may do everything. */
  readonly control: AccessControl | null
  /** The proof that this node sends with each call to a peer, if any. */
  readonly peerProof: string | null
  /** Identifies the rules in force, for comparison between nodes. Empty if there are none. */
  digest(): string
  /** Starts writing the audit stream. Called once the node is running. */
  open(streams: StreamService): void
  close(): void
}

interface Options {
  readonly paths: AccessPaths
  /** True if callers are verified against a CA, so peers can authenticate with certificates. */
  readonly haveCertificates: boolean
  readonly nodeId: string
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

/** Returns every error that `openAccess` would report for these settings. */
export async function checkAccess(paths: AccessPaths, haveCertificates: boolean): Promise<string[]> {
  return (await loadAll(paths, haveCertificates)).problems
}

async function loadAll(paths: AccessPaths, haveCertificates: boolean) {
  const { usersFile, aclModelFile, aclPolicyFile, peerSecretFile, auditStream } = paths
  const problems: string[] = []
  const secret = peerSecretFile === '' ? null : await secretIn(peerSecretFile, problems)
  const hasRules = usersFile !== '' || aclPolicyFile !== ''
  if (aclModelFile !== '' && aclPolicyFile === '') problems.push('acl_model_file requires acl_policy_file')
  if (hasRules && peerSecretFile === '' && !haveCertificates)
    problems.push(
      'users and rules require nodes to authenticate each other, or any caller could pose as a node: give all nodes the same peer_secret_file, or certificates with a CA (tls_ca_path)',
    )
  if (auditStream !== '' && !hasRules)
    problems.push('audit_stream requires users_file or acl_policy_file, which identify the callers')
  const first = hasRules ? await load(paths, await contentsOf(paths)) : null
  return { secret, first, problems: problems.concat(first?.problems ?? []) }
}

/** Rejects with CONFIG, listing every error. */
export async function openAccess(options: Options): Promise<Access> {
  const { paths, haveCertificates, clock, log } = options
  const { auditStream } = paths
  const { secret, first, problems } = await loadAll(paths, haveCertificates)
  if (problems.length > 0) throw new RoundhouseError('CONFIG', { mistakes: problems })
  if (first === null)
    return { control: null, peerProof: null, digest: () => '', open: () => {}, close: () => {} }

  const peerProof = secret === null ? peerProofByCertificate : proofOf(secret)
  const audit = auditStream === '' ? null : new AuditTrail({ ...options, stream: auditStream })
  const onEvent = accessEvents(clock, log, audit)
  const proof = secret === null ? null : proofOf(secret)
  const control = new AccessControl(first.files, proof, onEvent, auditStream === '' ? null : auditStream)
  let digest = digestOf(first.text)
  let inForce = first.files
  const stop = watch(paths, first.text, options, ({ files, text, problems }) => {
    const isValid = problems.length === 0
    inForce = isValid ? files : narrow(inForce, files)
    // After an error, the rules in force depend on the previous ones, so the digest does too.
    digest = digestOf(isValid ? text : digest + text)
    control.replace(inForce)
    const what = isValid ? `reloaded the files, ${digest}` : 'rejected the changed files'
    onEvent({ event: 'rules', who: options.nodeId, what, ...(isValid ? {} : { error: problems[0]! }) })
  })
  const close = () => {
    stop()
    audit?.close()
    control.close()
  }
  return { control, peerProof, digest: () => digest, open: streams => audit?.open(streams), close }
}

/** Applies the revocations in `next`, in which an invalid file is null, and none of its grants. */
function narrow(old: AccessFiles, next: AccessFiles): AccessFiles {
  return {
    users:
      next.users === null ? old.users : new Map([...next.users].filter(([name]) => old.users?.has(name))),
    rules: next.rules === null || old.rules === null ? old.rules : intersectRules(old.rules, next.rules),
  }
}

/** Short enough to be sent with every heartbeat. */
function digestOf(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 12)
}

async function secretIn(path: string, problems: string[]): Promise<string | null> {
  const text = await readFile(path, 'utf8').catch((error: Error) => error)
  if (typeof text !== 'string') problems.push(`peer_secret_file: ${text.message}`)
  else if (text.trim().length >= secretBytesMin) return text.trim()
  else
    problems.push(
      `peer_secret_file: ${path} has fewer than ${secretBytesMin} characters; \`openssl rand -base64 32\` generates one`,
    )
  return null
}

interface Loaded {
  /** A file that is not configured or not valid is null. */
  readonly files: AccessFiles
  readonly problems: readonly string[]
  /** The contents of all files, for comparison. */
  readonly text: string
}

/** The users, model and policy files. A file that is not configured is null. */
type Contents = readonly (Buffer | Error | null)[]

const pathsOf = (paths: AccessPaths) => [paths.usersFile, paths.aclModelFile, paths.aclPolicyFile]
const versionOf = (contents: Contents) => JSON.stringify(contents.map(String))

function contentsOf(paths: AccessPaths): Promise<Contents> {
  return Promise.all(
    pathsOf(paths).map(path => (path === '' ? null : readFile(path).catch((error: Error) => error))),
  )
}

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
  return { files, problems, text: versionOf(contents) }
}

function decode(bytes: Buffer): string {
  try {
    return textOf(bytes)
  } catch {
    // Invalid UTF-8 is harmless in a comment. The parsers reject it anywhere else, with the line number.
    return bytes.toString()
  }
}

/** Reloads once two polls in a row read the same contents, because files are written in chunks and one after the other. */
function watch(
  paths: AccessPaths,
  text: string,
  { clock, log }: Pick<Options, 'clock' | 'log'>,
  onChange: (loaded: Loaded) => void,
): () => void {
  let read = text
  let seen = text
  let errors: readonly string[] = []
  let loggedMs = 0
  let isClosed = false
  const poll = async () => {
    const contents = await contentsOf(paths)
    const now = versionOf(contents)
    const isChanged = now !== read && now === seen
    seen = now
    if (isChanged) {
      const loaded = await load(paths, contents)
      if (isClosed) return
      read = now
      errors = loaded.problems
      onChange(loaded)
      if (errors.length === 0) log.info('users and rules reloaded')
    }
    if (errors.length === 0 || (!isChanged && clock.now() - loggedMs < remindMs)) return
    loggedMs = clock.now()
    log.error('cannot reload users and rules: the previous version of each invalid file stays in force', {
      why: errors,
    })
  }
  const again = () => {
    if (!isClosed) cancel = clock.after(pollMs, () => void poll().finally(again))
  }
  let cancel = () => {}
  again()
  return () => {
    isClosed = true
    cancel()
  }
}
