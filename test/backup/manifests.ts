/** The manifests of backups in directories. */
import { type Manifest, writeManifest } from '../../src/backup/format/manifest.ts'
import { finishedManifest } from '../../src/backup/format/unfinished.ts'
import { directoryStorage } from '../../src/backup/objects/storage.ts'

export const manifestIn = (directory: string) => finishedManifest(directoryStorage(directory))

export async function replaceManifest(directory: string, name: string, manifest: Manifest) {
  const storage = directoryStorage(directory)
  await storage.remove([name])
  await writeManifest(storage, name, manifest)
}
