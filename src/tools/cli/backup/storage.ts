/** The place that a subcommand names for backups: a directory or a bucket, with or without a key. */
import { hostname } from 'node:os'
import { resolve } from 'node:path'
import { type Keys, readKeys } from '../../../backup/objects/keys.ts'
import { bucketAt } from '../../../backup/objects/location.ts'
import { openStorage, type Storage } from '../../../backup/objects/storage.ts'
import { type Input, type OptionSpec, type Shell, UsageError } from '../core/shell.ts'

/** The name matches the node's setting, so the same variable works for both. */
export const keyFileOption: Readonly<Record<string, OptionSpec>> = {
  'backup-key-file': {
    kind: 'text',
    isFile: true,
    describe: 'Keys that encrypt and decrypt backups, one per line [BACKUP_KEY_FILE]',
    elsewhere: ['key-file', 'encrypt', 'encryption-key'],
  },
}

/** Throws CONFIG. */
export function keysOf({ options }: Input, { env }: Shell): Keys {
  const path = options['backup-key-file']
  // An unset variable in a script must not turn encryption off.
  if (path === '') throw new UsageError(['--backup-key-file: expected a file'])
  return readKeys(String(path ?? env.BACKUP_KEY_FILE ?? ''))
}

export const storageOf = (
  location: string,
  input: Input,
  shell: Shell,
  signal = shell.signal,
): Promise<Storage> => openStorage(location, { keys: keysOf(input, shell), signal })

/** For `Storage.patient`. */
export const outageNotice =
  ({ stderr }: Shell) =>
  (why: string) =>
    stderr.write(`waiting for the storage: ${why}\n`)

/** Tells an operator on another machine where the files are. */
export const locationText = (location: string) =>
  bucketAt(location) === null ? `${hostname()}:${resolve(location)}` : location
