# Runs $program of OpenSSH, and allows SHA-1 if it connects to Packer's proxy.
case " $* " in
  *" 127.0.0.1 "* | *"[127.0.0.1]"*)
    exec "$program" -o HostKeyAlgorithms=+ssh-rsa -o PubkeyAcceptedKeyTypes=+ssh-rsa "$@" ;;
esac
exec "$program" "$@"
