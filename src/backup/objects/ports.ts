/**
 * All that backups and archives need from storage: four operations on immutable objects. A directory, an S3 bucket and the
 * simulator's storage implement them, and test/backup/objects/contract.ts checks each.
 *
 * Names have `/` between folders. A folder exists only as a part of names. Every failure is a StorageError, so a result of
 * "absent" always means that the storage has said so.
 */
import { RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'

/** Calls must not overlap. The bytes are not used after a call has ended. */
export type Write = (bytes: Bytes) => Promise<void>
export type Fill = (write: Write) => Promise<void>

export interface ListedObject {
  readonly name: string
  readonly bytes: number
  /** By the clock of the storage, in ms since 1970. */
  readonly createdMs: number
}

/** What is directly in one folder, by names that are relative to it. */
export interface Listing {
  readonly objects: readonly ListedObject[]
  readonly folders: readonly string[]
}

export interface ReadRange {
  /** Shorter than requested only at the end of the object. */
  readonly bytes: Buffer
  readonly objectBytes: number
}

export interface ObjectStore {
  /** Names the store in messages. */
  readonly path: string
  /** Whether requests are slow and cost money. */
  readonly isRemote: boolean
  /**
   * Stores what `fill` writes, and resolves once that is durable. The object appears whole or not at all. Returns false, and
   * changes nothing, if the name exists. After a StorageError, the object may still appear. An object that can exceed
   * 40 GiB needs `expectedBytes`, an estimate of its length.
   */
  create(name: string, fill: Fill, expectedBytes?: number): Promise<boolean>
  /** Returns null if the object does not exist. `length` is at least 1. */
  read(name: string, position: number, length: number): Promise<ReadRange | null>
  /** The folder `''` is the top. */
  list(folder: string): Promise<Listing>
  /** Succeeds for objects that do not exist. */
  remove(names: readonly string[]): Promise<void>
  /** Like `create`, but shares the bytes of a local file. Returns false if that is not possible. */
  link?(name: string, path: string): Promise<boolean>
  /**
   * The same store, whose requests are repeated through an outage of minutes. `onWait` is called when one starts.
   * Use it only after the store has responded, because a wrong host name or missing credentials count as an outage.
   */
  patient?(onWait: (why: string) => void): ObjectStore
  /** Absent if the space is not limited. */
  freeBytes?(): Promise<number>
}

/** The storage has failed, which says nothing about the object. */
export class StorageError extends RoundhouseError<'BACKUP'> {
  /** The code of the operating system or of S3, such as ENOSPC or AccessDenied. */
  readonly reason: string

  constructor(path: string, reason: string, why: string) {
    super('BACKUP', { directory: path, why })
    this.reason = reason
  }
}

/** A disk that cannot read the file at `path` has lost it. A bucket that fails may still have it. */
export const isLostFile = (error: unknown, path: string): error is StorageError =>
  error instanceof StorageError && error.facts.directory === path

/** Turns the failure of a call into null if it has one of these reasons. */
export const unless =
  (...reasons: readonly string[]) =>
  (error: unknown): null => {
    if (error instanceof StorageError && reasons.includes(error.reason)) return null
    throw error
  }
