/**
 * `quarantine/` in the data directory: the data of replicas whose committed entries the cluster has lost, one file of backup
 * lines per replica. Only the operator deletes these files.
 */

import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { dump, everything } from '../backup/dump/dump.ts'
import { sharingThread } from '../backup/dump/pace.ts'
import { writeLines } from '../backup/format/shard-file.ts'
import { directoryStorage } from '../backup/objects/storage.ts'
import type { QuarantineStore } from '../cluster/node/control/ports.ts'
import type { RowStore } from '../core/keyspace/rows/row-store.ts'
import { metaGroup } from '../core/metadata/metadata.ts'
import type { Disk } from '../storage/log/ports.ts'

const directoryName = 'quarantine'
const extension = '.jsonl.gz'

export class QuarantineDirectory implements QuarantineStore {
  private readonly path: string
  private readonly disk: Pick<Disk, 'makeDirectory' | 'syncDirectory'>
  private readonly pace = sharingThread()
  private readonly closing = new AbortController()
  /** False once the directory was found empty, so that a healthy node does not list it with every heartbeat. */
  private mayHaveFiles = true

  /** `disk` is rooted at `dataPath`. */
  constructor(dataPath: string, disk: Pick<Disk, 'makeDirectory' | 'syncDirectory'>) {
    this.path = join(dataPath, directoryName)
    this.disk = disk
  }

  async save(
    group: number,
    replica: number,
    rows: RowStore,
    streams: ReadonlyMap<number, string>,
  ): Promise<string> {
    const shard = group === metaGroup ? 'meta' : `shard-${String(group).padStart(4, '0')}`
    const file = `${shard}-replica-${replica}${extension}`
    // A damaged key must not prevent saving the others. `verify` names it on the replicas that remain.
    const choice = { ...everything, onDamaged: () => {} }
    const lines = dump(rows, new StreamNames(streams), { keys: 0, places: 0, records: 0, groups: 0 }, choice)
    this.disk.makeDirectory(directoryName)
    const storage = directoryStorage(this.path)
    // The node may have stopped between saving the replica and deleting it.
    await storage.remove([file])
    await writeLines(storage, file, lines, this.closing.signal, this.pace)
    this.disk.syncDirectory('')
    this.mayHaveFiles = true
    return join(this.path, file)
  }

  count(): number {
    if (!this.mayHaveFiles) return 0
    try {
      const count = readdirSync(this.path).filter(name => name.endsWith(extension)).length
      this.mayHaveFiles = count > 0
      return count
    } catch (error) {
      this.mayHaveFiles = (error as NodeJS.ErrnoException).code !== 'ENOENT'
      return 0
    }
  }

  close(): void {
    this.closing.abort()
  }
}

/** The creation of a stream may be among the lost entries. Its records are saved under a name derived from its ID. */
class StreamNames extends Map<number, string> {
  override get(id: number): string {
    return super.get(id) ?? `stream-${id}`
  }
}
