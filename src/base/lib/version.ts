import { readFileSync } from 'node:fs'

/** Returns the version in package.json, which is three levels up from both src/base/lib and dist/base/lib. */
export function programVersion(): string {
  const manifest = readFileSync(new URL('../../../package.json', import.meta.url), 'utf8')
  return (JSON.parse(manifest) as { readonly version: string }).version
}
