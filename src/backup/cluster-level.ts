import { RoundhouseError } from '../base/errors.ts'
import { levelMin } from '../base/feature-levels.ts'

/** Returns the feature level of a cluster that is the source or target of a copy. Throws UNSUPPORTED_RELEASE. */
export function checkedLevel(
  address: string | null,
  { featureLevel }: { readonly featureLevel: number },
): number {
  // A node that has not joined reports 0, and fails the calls that follow.
  if (featureLevel === 0 || featureLevel >= levelMin) return featureLevel
  throw new RoundhouseError('UNSUPPORTED_RELEASE', {
    what: `the cluster at ${address} has feature level ${featureLevel}`,
  })
}
