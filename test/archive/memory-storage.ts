import type { ArchiveStorage } from '../../src/archive/ports.ts'
import type { Bytes } from '../../src/lib/bytes.ts'

const failure = (code: string, name: string) => Object.assign(new Error(`${code}: ${name}`), { code })

/** An archive's directory in memory. `before` runs in front of each operation, and may delay or fail it. */
export class MemoryStorage implements ArchiveStorage {
  readonly path = 'archive'
  readonly compresses: boolean
  readonly files = new Map<string, Buffer>()
  before: (operation: string, name: string) => Promise<void> | void = () => {}

  constructor(compresses = false) {
    this.compresses = compresses
  }

  async list(): Promise<readonly string[]> {
    await this.before('list', '')
    return [...this.files.keys()]
  }

  async size(name: string): Promise<number | null> {
    await this.before('size', name)
    return this.files.get(name)?.length ?? null
  }

  async read(name: string, position: number, length: number): Promise<Buffer> {
    await this.before('read', name)
    return Buffer.from(this.existing(name).subarray(position, position + length))
  }

  async write(name: string, position: number, chunks: readonly Bytes[]): Promise<void> {
    await this.before('write', name)
    if (position === 0 && this.files.has(name)) throw failure('EEXIST', name)
    const old = position === 0 ? Buffer.alloc(0) : this.existing(name)
    const written = Buffer.concat([Buffer.concat([old], position), ...chunks])
    this.files.set(name, Buffer.concat([written, old.subarray(written.length)]))
  }

  async sync(name: string): Promise<void> {
    await this.before('sync', name)
    this.existing(name)
  }

  async rename(from: string, to: string): Promise<void> {
    await this.before('rename', from)
    this.files.set(to, this.existing(from))
    this.files.delete(from)
  }

  async remove(name: string): Promise<void> {
    await this.before('remove', name)
    this.files.delete(name)
  }

  private existing(name: string): Buffer {
    const bytes = this.files.get(name)
    if (bytes === undefined) throw failure('ENOENT', name)
    return bytes
  }
}
