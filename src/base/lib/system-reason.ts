import { getSystemErrorMap } from 'node:util'

/** Describes a failed system call without the call's name or path, such as "EACCES: permission denied". */
export function systemReason(error: unknown): string {
  const { code, errno, message } = error as NodeJS.ErrnoException
  const text = errno === undefined ? undefined : getSystemErrorMap().get(errno)?.[1]
  return code === undefined ? message : text === undefined ? code : `${code}: ${text}`
}
