import { radiusCommand } from './radius.ts'

export const georadius = radiusCommand('GEORADIUS', 'position', '3.2.0')
