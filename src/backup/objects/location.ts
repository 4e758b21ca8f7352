/** Where backups are: a path, or `s3://BUCKET/PREFIX`. */
import { RoundhouseError } from '../../base/errors.ts'

export interface BucketAddress {
  readonly bucket: string
  /** Empty, or it ends with a slash. */
  readonly prefix: string
}

/** Returns null for a path. Throws BACKUP for any other URL, which must not silently become a local directory. */
export function bucketAt(location: string): BucketAddress | null {
  if (!/^([a-z][a-z0-9+.-]+:\/\/|s3:)/i.test(location)) return null
  const reject = (why: string) =>
    new RoundhouseError('BACKUP', { directory: location.replace(/\/\/[^/]*@/, '//…@'), why })
  const [, bucket, rest = ''] = /^s3:\/\/([^/]*)(?:\/(.*))?$/is.exec(location) ?? []
  if (bucket === undefined || !/^[\w][\w.-]{1,253}[\w]$/.test(bucket))
    throw reject(
      'expected a directory or s3://BUCKET/PREFIX; AWS_ENDPOINT_URL selects a store other than AWS, and the AWS_* variables give the credentials',
    )
  const prefix = rest.replace(/\/+$/, '')
  // Stores, proxies and URL parsers disagree about these.
  if (prefix !== '' && prefix.split('/').some(part => /^\.{0,2}$|[\p{Cc}\\?]/u.test(part)))
    throw reject(
      'its prefix has an empty part, "." or "..", a backslash, a question mark or a control character',
    )
  return { bucket, prefix: prefix === '' ? '' : `${prefix}/` }
}
