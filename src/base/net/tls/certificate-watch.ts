/**
 * Reloads certificates when their files change, without a restart. The files are polled because mounted secrets change
 * through nested symlinks, which file events miss. A certificate and its key are replaced one after the other, so the
 * files are read only after two consecutive polls agree. Invalid files are logged and otherwise ignored.
 */
import type { X509Certificate } from 'node:crypto'
import { stat } from 'node:fs/promises'
import type { Clock } from '../../lib/clock.ts'
import type { Logger } from '../../lib/logger.ts'
import { type Certificates, type Loaded, nameOf, validityError } from './certificates.ts'

export const watchLimits = {
  /** Interval between checks of the files. */
  pollMs: 1_000,
  /** Warnings start this long before a certificate expires. */
  warnBeforeMs: 14 * 24 * 3_600_000,
  /** Interval between expiry warnings. */
  warnEveryMs: 24 * 3_600_000,
} as const

export interface CertificateWatchOptions<Sets> {
  readonly paths: readonly string[]
  /** Loads the current contents of the files. */
  readonly load: () => Loaded<Sets>
  readonly clock: Clock
  readonly log: Logger
  readonly pollMs?: number
}

/** `Sets` maps each use, such as the listener or peer connections, to its certificates. */
export class CertificateWatch<Sets extends Readonly<Record<string, Certificates>>> {
  /** Whether the files have changed and are invalid, so that `current` is outdated. */
  hasFailed = false
  private readonly options: CertificateWatchOptions<Sets>
  private readonly listeners: ((sets: Sets) => void)[] = []
  private readonly pollListeners: (() => void)[] = []
  private sets: Sets
  /** The file versions at the last load. */
  private read: string
  /** The file versions at the last poll. */
  private seen: string
  private warnedMs = Number.NEGATIVE_INFINITY
  private isClosed = false
  private cancelTimer: () => void = () => {}

  private constructor(options: CertificateWatchOptions<Sets>, sets: Sets, seen: string) {
    this.options = options
    this.sets = sets
    this.read = seen
    this.seen = seen
    this.warnOfExpiry()
    this.schedule()
  }

  /** If the files are invalid, rejects with the error that `fail` creates from the problems found. */
  static async start<Sets extends Readonly<Record<string, Certificates>>>(
    options: CertificateWatchOptions<Sets>,
    fail: (problems: readonly string[]) => Error,
  ): Promise<CertificateWatch<Sets>> {
    // Record the versions before loading, so that the next poll detects a change in between.
    const seen = await fileVersionsOf(options.paths)
    const loaded = options.load()
    if (!loaded.ok) throw fail(loaded.problems)
    return new CertificateWatch(options, loaded.value, seen)
  }

  get current(): Sets {
    return this.sets
  }

  onChange(listener: (sets: Sets) => void): void {
    this.listeners.push(listener)
  }

  /** `listener` runs after every check of the files, changed or not, because time alone can invalidate a certificate. */
  onPoll(listener: () => void): void {
    this.pollListeners.push(listener)
  }

  close(): void {
    this.isClosed = true
    this.cancelTimer()
  }

  private schedule(): void {
    const { clock, pollMs = watchLimits.pollMs } = this.options
    this.cancelTimer = clock.after(pollMs, () => {
      void fileVersionsOf(this.options.paths).then(now => {
        if (this.isClosed) return
        if (now !== this.read && now === this.seen) this.reload(now)
        this.seen = now
        this.warnOfExpiry()
        this.schedule()
        for (const listener of this.pollListeners) listener()
      })
    })
  }

  private reload(versions: string): void {
    const { load, log } = this.options
    this.read = versions
    const loaded = load()
    this.hasFailed = !loaded.ok
    if (!loaded.ok) {
      log.warn('the changed certificates are invalid; keeping the old ones', { why: loaded.problems })
      return
    }
    const before = this.sets
    this.sets = loaded.value
    if (isSame(before, loaded.value)) return
    log.info('certificates reloaded', { certificates: ownOf(loaded.value).map(describe) })
    this.warnedMs = Number.NEGATIVE_INFINITY
    for (const listener of this.listeners) listener(loaded.value)
  }

  private warnOfExpiry(): void {
    const { clock, log } = this.options
    if (clock.now() - this.warnedMs < watchLimits.warnEveryMs) return
    this.warnedMs = clock.now()
    const wallMs = clock.wall()
    for (const { file, certificate } of allOf(this.sets)) {
      const fields = { file, of: nameOf(certificate), valid_to: new Date(certificate.validTo).toISOString() }
      const why = validityError(certificate, wallMs)
      if (why !== null) log.error('a certificate is not valid', { ...fields, why })
      else if (validityError(certificate, wallMs + watchLimits.warnBeforeMs) !== null)
        log.warn('a certificate expires soon', fields)
    }
  }
}

/** Returns a fingerprint that changes whenever a file is written, replaced, relinked, removed or restored. */
async function fileVersionsOf(paths: readonly string[]): Promise<string> {
  const versions = paths.map(async path => {
    const found = await stat(path, { bigint: true }).catch(() => null)
    return found === null
      ? 'none'
      : `${found.dev}:${found.ino}:${found.size}:${found.mtimeNs}:${found.ctimeNs}`
  })
  return (await Promise.all(versions)).join(' ')
}

interface CertificateFile {
  readonly file: string
  readonly certificate: X509Certificate
}

function ownOf(sets: Readonly<Record<string, Certificates>>): CertificateFile[] {
  return distinct(
    Object.values(sets).flatMap(({ files, chain }) =>
      chain.slice(0, 1).map(certificate => ({ file: files.cert, certificate })),
    ),
  )
}

function allOf(sets: Readonly<Record<string, Certificates>>): CertificateFile[] {
  return distinct(
    Object.values(sets).flatMap(({ files, chain, authorities }) => [
      ...chain.map(certificate => ({ file: files.cert, certificate })),
      ...authorities.map(certificate => ({ file: files.ca, certificate })),
    ]),
  )
}

function distinct(certificates: readonly CertificateFile[]): CertificateFile[] {
  return [...new Map(certificates.map(each => [each.file + each.certificate.fingerprint256, each])).values()]
}

function describe({ file, certificate }: CertificateFile): Record<string, string> {
  const { serialNumber, validTo } = certificate
  return { file, of: nameOf(certificate), serial: serialNumber, valid_to: new Date(validTo).toISOString() }
}

function isSame(
  before: Readonly<Record<string, Certificates>>,
  after: Readonly<Record<string, Certificates>>,
): boolean {
  const same = (a: Buffer | null, b: Buffer | null) => (a === null || b === null ? a === b : a.equals(b))
  return Object.entries(after).every(([use, { chainPem, keyPem, caPem }]) => {
    const old = before[use]
    return (
      old !== undefined && same(old.chainPem, chainPem) && same(old.keyPem, keyPem) && same(old.caPem, caPem)
    )
  })
}
