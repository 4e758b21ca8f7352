import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { RoundhouseError } from '../../../base/errors.ts'
import { readMarks } from './read-marks.ts'
import { type ScrubFinding, scrubState } from './state-scrub.ts'

/**
 * Before the state is opened, a child process rereads whatever the previous process was reading when it died. A page
 * that crashed that process crashes the child too, and the replica is reported so that it is never read. If the process
 * was merely killed during a read, this costs a check of one or two replicas. Throws DATA_DIR if pages shared by all
 * replicas are corrupt.
 */
export async function examineCrash(directory: string): Promise<ScrubFinding[]> {
  const statePath = join(directory, 'state')
  const { replicas, isShared } = readMarks(statePath)
  if ((replicas.length === 0 && !isShared) || !existsSync(join(statePath, 'data.mdb'))) return []
  try {
    return (await scrubState({ directory, replicas })).filter(({ failure }) => failure !== null)
  } catch (error) {
    const why = `its state can't be read (${(error as Error).message}): check the disk, or replace this node`
    throw new RoundhouseError('DATA_DIR', { path: directory, why })
  }
}
