import { programVersion } from '../../base/lib/version.ts'

/** Identifies this program to the nodes. */
export function agentOf(program: 'client' | 'cli'): string {
  return `roundhouse-${program}/${programVersion}`
}
