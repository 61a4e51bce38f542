"""The one record of what was judged, the acceptances, and the verdict as a pure function of both."""
