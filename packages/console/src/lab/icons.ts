/** What the members of a setting look like: outlines in a square of 16. */
const SERVER = 'M2 2h12v5H2zM2 9h12v5H2zM4.5 4.5h1M4.5 11.5h1';
const LAPTOP = 'M3 3h10v8H3zM1 13.5h14';

const ICONS: Readonly<Record<string, string>> = {
  'ad-hoc-network': 'M4 1h8v14H4zM7 12.5h2',
  headsets: 'M1 5h14v7h-5l-2-2-2 2H1zM4 5q4-5 8 0',
  laptops: LAPTOP,
  printer: LAPTOP,
  robots: 'M2 5h12v9H2zM8 5V1M5.5 8v1M10.5 8v1M6 11.5h4',
  routers: 'M1 9h14v5H1zM4 9V3M12 9V3',
  rovers: 'M1 7h14v4H1zM11 7V2h3M3 13v1M8 13v1M13 13v1',
  streetlights: 'M2 15h4M4 15V2h7v2M8 7l3-3 3 3z',
  'traffic-lights': 'M5 1h6v14H5zM8 4v.5M8 8v.5M8 12v.5',
};

export function findIcon(setting: string): string {
  return ICONS[setting] ?? SERVER;
}
