/** Files that users import or configure: geo files, import lines, policies and users. */

import { lineOf } from '../../src/backup/format/lines.ts'
import { fromUtf8, toUtf8 } from '../../src/base/lib/bytes.ts'
import { readGeoFile } from '../../src/client/geo/file.ts'
import { UnknownFormat } from '../../src/client/geo/row.ts'
import { readPeerSecrets } from '../../src/wire/auth/rules/peer-secrets.ts'
import { readPolicy } from '../../src/wire/auth/rules/policy.ts'
import { readUsers } from '../../src/wire/auth/rules/users.ts'
import { decodes, type Family, type Outcome } from './family.ts'
import { Mutator } from './mutate.ts'

function familyOf(name: string, rejects: string, samples: string[], read: (text: string) => Outcome): Family {
  return {
    name,
    rejects,
    share: 0.05,
    open: async () => {
      const mutator = new Mutator(samples.map(fromUtf8), { isText: true })
      return { run: random => read(toUtf8(mutator.next(random))) }
    },
  }
}

export const importFamilies: readonly Family[] = [
  familyOf(
    'geo-file',
    'errors with their lines, UnknownFormat',
    [
      'Depots\nname;lat;lon;note\n"a;b";1,5;2;"x\ny"\nc;3;4;\n',
      '{"type":"FeatureCollection","features":[{"type":"Feature","id":1,"geometry":{"type":"Point","coordinates":[1,2]}}]}',
      '{"id":"a","lat":1,"lon":2}\n{"id":"b","lat":3,"lon":4}\n',
    ],
    text => {
      try {
        return readGeoFile(text).errors.length === 0 ? 'taken' : 'rejected'
      } catch (error) {
        if (error instanceof UnknownFormat) return 'rejected'
        throw error
      }
    },
  ),
  familyOf(
    'import-line',
    'INVALID_ARGUMENT',
    ['{"key":7,"value":{"a":[1.50,null]},"ttl":60}', '{"key":"h","type":"hash","value":[["f","v",5]]}'],
    text => decodes(['INVALID_ARGUMENT'], () => lineOf(text, 1)),
  ),
  familyOf(
    'access-file',
    'errors with their lines',
    [
      '# rules\np, staff, "key:a,b", read\ng;ada;staff;\n',
      'p, ada, key:*, write\nforbid, ada, flush\n',
      `# users\nada:scrypt:15:8:1:${'A'.repeat(22)}:${'A'.repeat(43)}\n`,
    ],
    text => {
      readPeerSecrets(text)
      return readPolicy(text, null).ok || readUsers(text).ok ? 'taken' : 'rejected'
    },
  ),
]
