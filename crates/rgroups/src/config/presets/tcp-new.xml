<!-- Like tcp.xml, with send windows instead of STABLE and credit-based flow control.
     Interoperates with JGroups' tcp-new.xml. Protocols are listed from the bottom up. -->
<config xmlns="urn:org:jgroups">
    <include file="${transport-config:tcp-default.xml}"/>
    <TCPPING initial_hosts="${jgroups.tcpping.initial_hosts:localhost[7800]}"
             return_entire_cache="${jgroups.tcpping.return_entire_cache:false}"
             port_range="${jgroups.tcp.port_range:2}"/>
    <MERGE3 min_interval="10s" max_interval="30s"/>
    <FD_SOCK2/>
    <FD_ALL3 timeout="40s" interval="5s"/>
    <VERIFY_SUSPECT2 timeout="1.5s"/>
    <BARRIER/>
    <NAKACK4 use_mcast_xmit="false" capacity="8192"/>
    <UNICAST4/>
    <pbcast.GMS join_timeout="1s"/>
    <FRAG2 frag_size="60K"/>
    <RSVP/>
    <pbcast.STATE_TRANSFER/>
</config>
