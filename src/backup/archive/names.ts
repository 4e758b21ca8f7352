/**
 * The names of an archive's files.
 *
 * ```
 *  000000312.entries              the entries of one round
 *  000000012-000000311.entries    the merged files of these rounds
 *  000000011.open                 the file to which release 0.7.0 was appending
 *  RUN-LOG-INDEX.image            the parts of the image that this entry needs
 *  RUN-LOG-INDEX-2.image          the same after the run's second doubling, when LOG is another shard
 * ```
 */
import type { Listing } from '../objects/ports.ts'

/** Identifies the logs that a file of entries has (format.ts). */
export interface Logs {
  readonly run: string
  readonly doublings?: number
}

export interface ListedFile {
  readonly name: string
  /** The numbers of its first and last round. */
  readonly sequence: number
  readonly last: number
  readonly storedBytes: number
}

const digitsOf = (sequence: number) => String(sequence).padStart(9, '0')

export const fileName = (sequence: number, last = sequence) =>
  `${digitsOf(sequence)}${last === sequence ? '' : `-${digitsOf(last)}`}.entries`

export const isOpen = ({ name }: ListedFile) => name.endsWith('.open')

export function parseFileName(name: string): Pick<ListedFile, 'sequence' | 'last'> | null {
  const [, first, last = first] = /^(\d{9,15})(?:-(\d{9,15}))?\.(?:entries|open)$/.exec(name) ?? []
  return first === undefined || Number(last) < Number(first)
    ? null
    : { sequence: Number(first), last: Number(last) }
}

/** All files of entries. One that has the rounds of another comes before it. */
export function allFilesIn({ objects }: Listing): ListedFile[] {
  const files = objects.flatMap(({ name, bytes }) => {
    const rounds = parseFileName(name)
    return rounds === null ? [] : [{ name, storedBytes: bytes, ...rounds }]
  })
  return files.sort(
    (a, b) => a.sequence - b.sequence || b.last - a.last || Number(isOpen(a)) - Number(isOpen(b)),
  )
}

/**
 * The files that readers use, oldest first. A merged file hides those that it replaces, and any that a replaced writer creates
 * under their names later. Two merged files overlap if two writers have merged at once.
 */
export function filesIn(listing: Listing): ListedFile[] {
  const files: ListedFile[] = []
  for (const file of allFilesIn(listing)) if (file.last > (files.at(-1)?.last ?? -1)) files.push(file)
  return files
}

export const imageName = ({ run, doublings = 0 }: Logs, log: number, index: number) =>
  `${run}-${log}-${index}${doublings === 0 ? '' : `-${doublings}`}.image`

export type ImageName = Required<Logs> & { readonly log: number; readonly index: number }

export function parseImageName(name: string): ImageName | null {
  const [, run, log, index, doublings = 0] = /^([0-9a-f]+)-(\d+)-(\d+)(?:-(\d+))?\.image$/.exec(name) ?? []
  return run === undefined
    ? null
    : { run, doublings: Number(doublings), log: Number(log), index: Number(index) }
}
