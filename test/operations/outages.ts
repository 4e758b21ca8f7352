/** Failures of backup storage that no retry hides. */

import { OwnThread } from '../../src/backup/objects/file-calls.ts'

const denied = new Set<string>()

export const isDenied = (path: string) => [...denied].some(location => `${path}/`.startsWith(`${location}/`))

const { call } = OwnThread.prototype
OwnThread.prototype.call = function <Result>(...args: Parameters<OwnThread['call']>): Promise<Result> {
  if (!isDenied(String(args[1]))) return (call<Result>).apply(this, args)
  return Promise.reject(Object.assign(new Error('EIO: injected'), { code: 'EIO' }))
}

/** A directory fails only for the nodes in this process. */
export async function whileDenied<Result>(location: string, work: () => Promise<Result>): Promise<Result> {
  denied.add(location)
  return await work().finally(() => denied.delete(location))
}
