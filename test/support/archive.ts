import { createReadStream, createWriteStream, mkdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { createGunzip } from 'node:zlib'
import { extract } from 'tar-stream'

/** Extracts the files and directories of a .tgz fixture without needing a `tar` program. */
export async function extractArchive(archive: string, directory: string): Promise<void> {
  const entries = extract()
  const write = async () => {
    for await (const entry of entries) {
      const path = join(directory, entry.header.name)
      const isFile = entry.header.type === 'file'
      mkdirSync(isFile ? dirname(path) : path, { recursive: true })
      if (isFile) await pipeline(entry, createWriteStream(path))
      else entry.resume()
    }
  }
  await Promise.all([pipeline(createReadStream(archive), createGunzip(), entries), write()])
}
