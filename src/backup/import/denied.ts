import { hasCode } from '../../base/errors.ts'
import { CallError } from '../../client/core/call-error.ts'

/** Whether a cluster's rules have rejected a call. */
export const isDenied = (error: unknown) =>
  hasCode(error, 'DENIED') ||
  (error instanceof CallError && ['DENIED', 'PERMISSION_DENIED'].includes(error.code))
