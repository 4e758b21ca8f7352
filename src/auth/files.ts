/**
 * The files of users and rules, reloaded when they change, without a restart. They are read every second: mounted secrets
 * change by a link behind a link, which file events miss. What can't be used changes nothing but the log.
 */
import { createHash } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { RoundhouseError } from '../errors.ts'
import type { Clock } from '../lib/clock.ts'
import type { Logger } from '../lib/logger.ts'
import type { Random } from '../lib/prng.ts'
import type { StreamService } from '../node/ports.ts'
import { AccessControl, type AccessFiles } from './access.ts'
import { AuditTrail } from './audit.ts'
import { loadRules } from './casbin.ts'
import { accessEvents } from './events.ts'
import { peerProofByCertificate, proofOf } from './peer-proof.ts'
import { readUsers } from './rules/users.ts'

const pollMs = 1_000
const secretBytesMin = 16

/** Paths, and the name of a stream; empty: there is none. */
export interface AccessPaths {
  readonly usersFile: string
  readonly aclModelFile: string
  readonly aclPolicyFile: string
  readonly peerSecretFile: string
  readonly auditStream: string
}

export interface Access {
  /** null: there are no rules, and all is open to callers that the certificates let in. */
  readonly control: AccessControl | null
  /** What this node says to others with each call; null: nothing. */
  readonly peerProof: string | null
  /** Tells the rules of two nodes apart; empty: there are none. */
  digest(): string
  /** The node is there: its streams may be written to. */
  open(streams: StreamService): void
  close(): void
}

interface Options {
  readonly paths: AccessPaths
  /** Peers have certificates of a CA that callers are checked by. */
  readonly haveCertificates: boolean
  readonly nodeId: string
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

/** Rejects with CONFIG and all that is wrong. */
export async function openAccess(options: Options): Promise<Access> {
  const { paths, haveCertificates, clock, log } = options
  const { usersFile, aclModelFile, aclPolicyFile, peerSecretFile, auditStream } = paths
  const mistakes: string[] = []
  const secret = peerSecretFile === '' ? null : await secretIn(peerSecretFile, mistakes)
  const hasRules = usersFile !== '' || aclPolicyFile !== ''
  if (aclModelFile !== '' && aclPolicyFile === '')
    mistakes.push('acl_model_file needs acl_policy_file, which has the rules')
  if (hasRules && secret === null && !haveCertificates)
    mistakes.push(
      'users and rules need nodes that can prove that they are nodes, or anyone could pass for one: give all of them the same peer_secret_file, or certificates with a CA (tls_ca_path)',
    )
  if (auditStream !== '' && !hasRules)
    mistakes.push('audit_stream needs users_file or acl_policy_file: without them nobody is known')
  const first = hasRules ? await load(paths) : null
  if (first !== null && !first.ok) mistakes.push(...first.mistakes)
  if (mistakes.length > 0) throw new RoundhouseError('CONFIG', { mistakes })

  const peerProof = !hasRules ? null : secret === null ? peerProofByCertificate : proofOf(secret)
  if (first === null || !first.ok)
    return { control: null, peerProof, digest: () => '', open: () => {}, close: () => {} }
  const audit = auditStream === '' ? null : new AuditTrail({ ...options, stream: auditStream })
  const onEvent = accessEvents(clock, log, audit)
  const proof = secret === null ? null : proofOf(secret)
  const control = new AccessControl(first.files, proof, onEvent, auditStream === '' ? null : auditStream)
  let digest = digestOf(first.text)
  const stop = watch(paths, first.text, options, (files, text) => {
    control.replace(files)
    digest = digestOf(text)
    onEvent({ event: 'rules', who: options.nodeId, what: `took the changed files, ${digest}` })
  })
  const close = () => {
    stop()
    audit?.close()
    control.close()
  }
  return { control, peerProof, digest: () => digest, open: streams => audit?.open(streams), close }
}

/** Short enough to travel with each heartbeat. */
function digestOf(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 12)
}

async function secretIn(path: string, mistakes: string[]): Promise<string | null> {
  const text = await readFile(path, 'utf8').catch((error: Error) => error)
  if (typeof text !== 'string') mistakes.push(`peer_secret_file: ${text.message}`)
  else if (text.trim().length >= secretBytesMin) return text.trim()
  else
    mistakes.push(
      `peer_secret_file: ${path} has fewer than ${secretBytesMin} characters; \`openssl rand -base64 32\` makes a secret`,
    )
  return null
}

type Loaded =
  | { readonly ok: true; readonly files: AccessFiles; readonly text: string }
  | { readonly ok: false; readonly mistakes: readonly string[]; readonly text: string }

async function load({ usersFile, aclModelFile, aclPolicyFile }: AccessPaths): Promise<Loaded> {
  const mistakes: string[] = []
  const texts = await textsOf([usersFile, aclModelFile, aclPolicyFile])
  const text = JSON.stringify(texts.map(String))
  const [usersText, modelText, policyText] = texts.map(found => {
    if (found instanceof Error) mistakes.push(found.message)
    return found instanceof Error ? null : found
  })
  if (mistakes.length > 0) return { ok: false, mistakes, text }
  const users = typeof usersText === 'string' ? readUsers(usersText) : null
  const rules = typeof policyText === 'string' ? await loadRules(modelText ?? null, policyText) : null
  if (users?.ok === false) mistakes.push(...users.mistakes.map(each => `${usersFile}: ${each}`))
  if (rules?.ok === false) mistakes.push(...rules.mistakes.map(each => `${aclPolicyFile}: ${each}`))
  const found = { users: users?.ok ? users.value : null, rules: rules?.ok ? rules.value : null }
  for (const name of found.users?.keys() ?? [])
    if (found.rules?.roles.has(name)) mistakes.push(`${name} is a user and a role: to Casbin they are one`)
  return mistakes.length > 0 ? { ok: false, mistakes, text } : { ok: true, files: found, text }
}

/** null: there is none. */
function textsOf(paths: readonly string[]): Promise<(string | null | Error)[]> {
  return Promise.all(
    paths.map(path => (path === '' ? null : readFile(path, 'utf8').catch((error: Error) => error))),
  )
}

/** Two checks in a row must see the same: files are written in pieces, and one after the other. */
function watch(
  paths: AccessPaths,
  text: string,
  { clock, log }: Pick<Options, 'clock' | 'log'>,
  take: (files: AccessFiles, text: string) => void,
): () => void {
  const { usersFile, aclModelFile, aclPolicyFile } = paths
  let read = text
  let seen = text
  let isClosed = false
  const look = async () => {
    const now = JSON.stringify((await textsOf([usersFile, aclModelFile, aclPolicyFile])).map(String))
    if (now !== read && now === seen) {
      const loaded = await load(paths)
      read = loaded.text
      if (isClosed) return
      if (loaded.ok) {
        take(loaded.files, loaded.text)
        log.info('users and rules reloaded')
      } else
        log.error('users and rules have changed and can’t be used: the old ones stay', {
          why: loaded.mistakes,
        })
    }
    seen = now
  }
  const again = () => {
    if (!isClosed) cancel = clock.after(pollMs, () => void look().finally(again))
  }
  let cancel = () => {}
  again()
  return () => {
    isClosed = true
    cancel()
  }
}
