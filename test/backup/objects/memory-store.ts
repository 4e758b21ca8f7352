import type { Fill, Listing, ObjectStore, ReadRange } from '../../../src/backup/objects/ports.ts'
import { StorageError } from '../../../src/backup/objects/ports.ts'

export type Operation = 'create' | 'read' | 'list' | 'remove'

export const injected = (reason: string) => new StorageError('memory', reason, `${reason}: injected`)

/** Objects in memory. `before` runs in front of each operation, and may delay or fail it. */
export class MemoryStore implements ObjectStore {
  readonly path = 'memory'
  readonly isRemote: boolean
  readonly objects = new Map<string, Buffer>()
  before: (operation: Operation, name: string) => Promise<void> | void = () => {}

  constructor(isRemote = false) {
    this.isRemote = isRemote
  }

  copy(): MemoryStore {
    const copy = new MemoryStore(this.isRemote)
    for (const [name, bytes] of this.objects) copy.objects.set(name, bytes)
    return copy
  }

  get names(): string[] {
    return [...this.objects.keys()].sort()
  }

  async create(name: string, fill: Fill): Promise<boolean> {
    const chunks: Buffer[] = []
    await fill(async bytes => void chunks.push(Buffer.from(bytes)))
    await this.before('create', name)
    if (this.objects.has(name)) return false
    this.objects.set(name, Buffer.concat(chunks))
    return true
  }

  async read(name: string, position: number, length: number): Promise<ReadRange | null> {
    await this.before('read', name)
    const whole = this.objects.get(name)
    if (whole === undefined) return null
    return { bytes: Buffer.from(whole.subarray(position, position + length)), objectBytes: whole.length }
  }

  async list(folder: string): Promise<Listing> {
    await this.before('list', folder)
    const prefix = folder === '' ? '' : `${folder}/`
    const inside = [...this.objects].flatMap(([name, { length }]) =>
      name.startsWith(prefix) ? [{ name: name.slice(prefix.length), bytes: length, createdMs: 0 }] : [],
    )
    const folders = inside.flatMap(({ name }) => (name.includes('/') ? [name.split('/')[0]!] : []))
    return { objects: inside.filter(({ name }) => !name.includes('/')), folders: [...new Set(folders)] }
  }

  async remove(names: readonly string[]): Promise<void> {
    if (names.length > 0) await this.before('remove', names[0]!)
    for (const name of names) this.objects.delete(name)
  }
}
