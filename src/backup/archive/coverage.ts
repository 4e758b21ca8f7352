/**
 * Checks that the latest state can be restored: the newest backup of the current run has all its files, and so has the archive
 * from there on. It compares names and lengths, and normally takes one listing. `backup verify` reads every byte.
 */
import { copiesOf, filesOf, manifestName } from '../format/manifest.ts'
import { encryptedBytesOf, isUnreadable } from '../objects/encryption.ts'
import type { Listing } from '../objects/ports.ts'
import { MissingObject, type Storage } from '../objects/storage.ts'
import { archiveIn, listBackups, requireAllRead } from './backup-list.ts'
import { type BackupBase, basesAmong } from './bases.ts'
import { type Header, readHeader } from './format.ts'
import { fileName, filesIn, isOpen, type ListedFile, parseImageName } from './names.ts'
import { isImageAfter, startsBefore } from './ranges.ts'

export interface ArchiveState {
  readonly run: string
  /** The last round that was stored before the listing was taken. */
  readonly sequence: number
  readonly listing: Listing
  /** The error of each file that is known to be damaged, by name. */
  readonly damaged: ReadonlyMap<string, string>
}

interface Start {
  readonly base: BackupBase
  /** The first round that the backup needs. */
  readonly sequence: number
  /** As in the header of a file with the backup's shards. */
  readonly doublings: number
  manifestBytes?: number
}

export class Coverage {
  private readonly backups: Storage
  private readonly archive: Storage
  private readonly clusterId: string
  private start: Start | null = null
  /** The length at which each needed file of the archive was first seen. */
  private lengths = new Map<string, number>()

  constructor(backups: Storage, clusterId: string) {
    this.backups = backups
    this.archive = archiveIn(backups, clusterId)
    this.clusterId = clusterId
  }

  /** Call it when there is a newer backup. */
  reset(): void {
    this.start = null
  }

  /** Returns why the latest state cannot be restored, or null. Throws if that cannot be determined. */
  async problem(state: ArchiveState): Promise<string | null> {
    if (this.start?.base.run === state.run && (await this.problemFrom(this.start, state)) === null)
      return null
    const { backups, unreadable } = await listBackups(this.backups, this.clusterId)
    const base = basesAmong(backups).findLast(({ run }) => run === state.run)
    // Only the newest base is checked, and an older folder cannot be that one.
    requireAllRead(unreadable.filter(({ name }) => name > (base?.name ?? '')))
    if (base === undefined) return `${this.backups.path} has no intact backup from which it continues`
    const first = await this.firstHeaderOf(base, filesIn(state.listing))
    if (first === undefined) return `the files that follow the backup ${base.path} are missing or damaged`
    const { sequence, positions, doublings = 0 } = first
    const further = Math.log2((base.positions.length - 1) / (positions.length - 1))
    this.start = { base, sequence, doublings: doublings + further }
    return await this.problemFrom(this.start, state)
  }

  /** A binary search. The run is the last in the archive, so the files that start after the backup come after all others. */
  private async firstHeaderOf(base: BackupBase, files: readonly ListedFile[]): Promise<Header | undefined> {
    let found: Header | undefined
    for (let [low, high] = [0, files.length]; low < high; ) {
      const middle = (low + high) >>> 1
      const header = await readHeader(this.archive, files[middle]!, this.clusterId).catch(error => {
        // Damage matters unless a later file starts before the backup.
        if (isUnreadable(error) && !(error instanceof MissingObject)) return null
        throw error
      })
      const isStart = header !== null && startsBefore(header, base)
      if (header?.run === base.run && !isStart) high = middle
      else low = middle + 1
      if (isStart) found = header
      else if (header === null) found = undefined
    }
    return found
  }

  private async problemFrom(start: Start, state: ArchiveState): Promise<string | null> {
    return this.archiveProblem(start, state) ?? (await this.backupProblem(start))
  }

  private async backupProblem(start: Start): Promise<string | null> {
    const { storage, manifest } = start.base
    const lengths = new Map((await storage.list()).objects.map(({ name, bytes }) => [name, bytes]))
    start.manifestBytes ??= lengths.get(manifestName) ?? 0
    const manifestFile = { file: manifestName, bytes: start.manifestBytes }
    for (const { file, bytes } of [manifestFile, ...copiesOf(manifest).flatMap(filesOf)]) {
      const length = lengths.get(file)
      if (length !== bytes && length !== encryptedBytesOf(bytes)) return changeOf(storage, file, length)
    }
    return null
  }

  private archiveProblem({ base, sequence, doublings }: Start, state: ArchiveState): string | null {
    const files = filesIn(state.listing).filter(({ last }) => last >= sequence)
    const present = new Map(state.listing.objects.map(({ name, bytes }) => [name, bytes]))
    const isNeededImage = (name: string) => {
      const image = parseImageName(name)
      return image?.run === base.run && isImageAfter(image, { positions: base.positions, doublings })
    }
    // An image that has disappeared is remembered, because only the entries refer to it.
    const images = [...this.lengths.keys(), ...present.keys()].filter(isNeededImage)
    const names = [...images, ...files.flatMap(file => (isOpen(file) ? [] : [file.name]))]
    this.lengths = new Map(names.map(name => [name, this.lengths.get(name) ?? present.get(name)!]))
    for (const [name, length] of this.lengths) {
      if (state.damaged.has(name)) return state.damaged.get(name)!
      if (present.get(name) !== length) return changeOf(this.archive, name, present.get(name))
    }
    let next = sequence
    for (const file of files) if (file.sequence <= next) next = file.last + 1
    return next > state.sequence ? null : changeOf(this.archive, fileName(next), undefined)
  }
}

const changeOf = (storage: Storage, name: string, length: number | undefined) =>
  `${storage.pathOf(name)} ${length === undefined ? 'is missing' : 'has another length than it was written with'}`
